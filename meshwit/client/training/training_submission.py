"""Turns a training into a stored job. Its script only waits; see `peer.delivery.training_jobs`."""

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from meshwit.client import session
from meshwit.client.delivery.folder_sending import add_folder, describe_folder, has_own_standby
from meshwit.client.delivery.package_sending import WheelSending
from meshwit.client.delivery.sending_ahead import KEEP_ON, await_standby, store_details
from meshwit.client.jobs.job_placement import JobRequest, detach_on_mesh
from meshwit.client.jobs.option_keywords import pin_home
from meshwit.client.mesh import no_peer_error, running_peer
from meshwit.client.training.training_plan import TrainingPlan
from meshwit.client.training.training_script import TrainingScript
from meshwit.environments.caller import describe_caller
from meshwit.events import ENDLESS_WAIT_MS
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import TITLE_CHARS_MAX
from meshwit.peer.delivery.stored_callers import TrainingCaller
from meshwit.workspace.ahead.manifest import load_manifest
from meshwit.workspace.entries import EntryKind, StoredContent
from meshwit.workspace.folder_listing import Audience, FolderListing
from meshwit.workspace.paths import display_path, link_destination

_JOB: Final = "Training"
_SCRIPT: Final = f'Job:{_JOB}() {{ Pause({ENDLESS_WAIT_MS}, "training"); }}'
_OF_SYSTEM: Final = ("/dev", "/proc", "/sys", "/usr", "/bin")


class TrainingDetails(TrainingCaller, frozen=True):
    """The `DeliveryTerms.details` of a training.

    Attributes:
        packages: the hash of its `sent_packages`.
        search_path, archive: see `TrainingScript`.
        outside: a path of the submitter that it names and cannot take along; may be empty.
        dispensable: visible paths that are not sent on purpose.
    """

    plan: TrainingPlan
    packages: str
    search_path: list[str]
    archive: bytes
    outside: bytes
    dispensable: list[bytes]

    def find_missing(self, unsent: Iterable[bytes]) -> str:
        """A path without which another device must not continue: its processes would not notice that they lack it."""
        missing = (path for path in unsent if b"/." not in b"/" + path and path not in self.dispensable)
        return display_path(self.outside or min(missing, default=b""))


def submit_training(plan: TrainingPlan, say: Callable[[str], None]) -> str:
    """Send the current directory ahead, and return the job's id. Raises OSError, ValueError and PeerError."""
    script, folder = TrainingScript(Path(plan.script), plan.arguments, plan.include), Path.cwd()
    peer = running_peer()
    store, python = BlobStore(user_folder()), describe_caller((), script.needs, sends_bytecode=False)
    wheels = WheelSending(peer, store, python, script.modules)
    wheels.add_used()
    wheels.add_others()
    terms, packages = wheels.complete(DeliveryTerms(JobKind.TRAIN))
    manifest = describe_folder(folder, [".", *script.list_named()])
    terms = add_folder(terms, manifest, plan.options, peer, say)
    assert terms.manifest is not None
    entries = load_manifest(StoredContent(*terms.manifest), store).entries
    unsent = [path for path, entry in entries.items() if entry.kind is EntryKind.OMITTED]
    links = [os.fsdecode(path) for path, entry in entries.items() if entry.kind is EntryKind.LINK]
    options = replace(plan.options, requires=pin_home(plan.options.requires, peer.mesh().me.name))
    details = TrainingDetails(
        python=python,
        plan=replace(
            plan,
            script=script.arguments[0],
            include=list(map(os.path.relpath, plan.include)),
            options=replace(options, on_end=""),
        ),
        packages=packages,
        search_path=[entry for entry in script.search_path if not os.path.isabs(entry)],
        archive=script.archive,
        outside=os.fsencode(min(_list_outside(script, plan, links), default="")),
        dispensable=[path for path in unsent if _is_dispensable(os.fsdecode(path), script)],
    )
    missing = details.find_missing(unsent)
    terms = replace(terms, details=store_details(details), starts_at_home=terms.starts_at_home or bool(missing))
    compiled = session.compile(_SCRIPT, script.arguments[0])
    queue = replace(plan.options, title=plan.options.title or script.arguments[0][-TITLE_CHARS_MAX:])
    request = JobRequest(compiled, compiled.jobs[_JOB], options={"queue": queue, "delivery": terms, "roots": [folder]})
    if (job := detach_on_mesh(request._replace(explain=say))) is None:
        raise no_peer_error()
    if missing and has_own_standby(peer):
        say(sanitize(f"the training may need {missing}, which cannot be sent ahead: {KEEP_ON}"))
    else:
        await_standby(peer, job, say)
    return job


def _is_dispensable(path: str, script: TrainingScript) -> bool:
    is_ignored = FolderListing(Path.cwd(), Audience.OWNER).is_ignored(path + "/" * os.path.isdir(path))
    is_named = any(Path(text).is_relative_to(path) for text in script.strings)
    return Path(path, "pyvenv.cfg").exists() or (is_ignored and not is_named)


def _list_outside(script: TrainingScript, plan: TrainingPlan, links: list[str]) -> Iterator[str]:
    """The paths that mean something else in a copy of the folder: among its strings, their variables, and links."""
    if "dotenv" in script.modules and os.path.exists(".env") and ".env" not in script.list_named():
        yield ".env"
    yield from (link for link in links if link_destination(os.fsencode(link), os.readlink(os.fsencode(link))) is None)
    own = [*_OF_SYSTEM, *map(os.path.abspath, plan.local)]
    variables = (value for name, value in os.environ.items() if name in script.strings)
    for text in (*script.strings, *variables, *plan.local):
        path = os.path.expanduser(text) if text.startswith("~/") else text
        if text in plan.local:
            is_unsent = not os.path.isabs(path)
        else:
            is_outside = (os.path.isabs(path) or path.startswith("../")) and len(parts := Path(path).parts) > 1
            is_unsent = (
                is_outside and os.path.lexists(Path(*parts[:2])) and not any(map(Path(path).is_relative_to, own))
            )
        if is_unsent:
            yield text
