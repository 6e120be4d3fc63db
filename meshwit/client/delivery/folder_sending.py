"""Prepares the folder of a job that must be able to continue without this device."""

import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from meshwit.blob import size_text
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.sending_ahead import REPORT_EVERY_S, await_standby
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.delivery import DeliveryTerms
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import JobOptions
from meshwit.peer.control.views import UNFINISHED, JobView
from meshwit.peer.delivery.messages import DeliveryView
from meshwit.programs.run_preparation import CallerFolder
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.ahead.manifest import (
    FolderManifest,
    ManifestSurvey,
    add_manifest,
    find_room,
    load_manifest,
)
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.entries import StoredContent

FIRST_RUN_S: Final = 10.0
"""How long a command waits for a first run. Its files follow in any case."""


def has_own_standby(peer: ControlClient) -> bool:
    """Whether another device of this owner is online, and could take a folder."""
    return any(member.own and not member.me and member.state == "alive" for member in peer.peers())


def describe_folder(folder: Path, named: Iterable[str]) -> FolderManifest:
    """A manifest without entries. `named` are patterns for the job's inputs."""
    real = Path(os.path.realpath(folder))
    traits = CallerFolder(real, BlobStore(user_folder()), os.environ).traits
    return FolderManifest(os.fsencode(real.as_posix()), list(map(os.fsencode, dict.fromkeys(named))), traits=traits)


def add_folder(
    terms: DeliveryTerms,
    manifest: FolderManifest,
    options: JobOptions,
    peer: ControlClient,
    say: Callable[[str], None],
    *,
    needs_folder: bool = True,
) -> DeliveryTerms:
    """Store the files of a manifest, and return the terms that send them. Raises OSError, ValueError and PeerError.

    Args:
        needs_folder: the job cannot start without its files, so the user must learn if they stay on this device.
    """
    store, reported_at = BlobStore(user_folder()), time.monotonic()
    why_home = "it repeats, and each run must see the files of its day" if options.every else ""
    if earlier := _find_predecessor(options.after, peer):
        if _has_recorded_outputs(earlier, peer, store):
            manifest = replace(manifest, follows=earlier.id)
        else:
            why_home = f"the files of {earlier.label} arrive only here"

    def report(done: int, total: int) -> None:
        nonlocal reported_at
        if time.monotonic() - reported_at > REPORT_EVERY_S:
            reported_at = time.monotonic()
            say(f"reading the inputs: {size_text(done)} of {size_text(total)}")

    unsent = ""
    if why_home and needs_folder:
        say(sanitize(f"the job starts only while this device is on: {why_home}"))
    if not why_home:
        has_standby = has_own_standby(peer)
        room = find_room(store.folder, has_standby=has_standby)
        survey = ManifestSurvey(manifest, store, [*find_homes(), undo_folder(), SYSTEM.cache_folder()], room)
        manifest = survey.take(report)
        unsent = survey.describe_unsent()
    return replace(add_manifest(terms, manifest, store, unsent), starts_at_home=bool(why_home))


def await_folder(
    peer: ControlClient, job: str, say: Callable[[str], None], *, runs_programs: bool, is_scheduled: bool
) -> None:
    """As `await_standby`. It also waits for the job's software, and for the files of its first runs."""
    first_run_s = FIRST_RUN_S if runs_programs and not is_scheduled else 0
    if await_standby(peer, job, say, first_run_s=first_run_s) and is_scheduled:
        say("if this device is off at the start, the job uses its files as they are now")


def _find_predecessor(name: str, peer: ControlClient) -> JobView | None:
    """The job for which `--after` waits, if it may still write files on this device."""
    me = peer.mesh().me.id if name else ""
    found = (job for job in (peer.jobs_like(name) if name else ()) if job.state in UNFINISHED or job.undelivered)
    return next((job for job in found if job.submitter_id == me), None)


def _has_recorded_outputs(job: JobView, peer: ControlClient, store: BlobStore) -> bool:
    if job.program or not job.kind:
        return False
    manifest = peer.call(f"jobs/{job.id}/delivery", DeliveryView).terms.manifest
    return manifest is not None and not load_manifest(StoredContent(*manifest), store).has_unknown_outputs
