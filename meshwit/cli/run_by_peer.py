"""Run a job through the local peer; this process only follows it.

On a mesh member with no running peer, this process becomes a peer for as long as needed. If the device is in no
mesh, or its peer does not lead jobs for others, the functions return None and the caller runs the job itself.
Peer-only modules are imported lazily.
"""

from __future__ import annotations

import contextlib
import math
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from meshwit.cli.output.terminal import harmless
from meshwit.cli.output.watching import Watcher
from meshwit.cli.result_options import ResultOptions
from meshwit.cli.run_options import RunOptions
from meshwit.client.connection.activity_notice import first_running
from meshwit.client.device.in_process_peer import ensure_peer, to_stderr
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.sources import ScriptSource
from meshwit.codec import Codec, WireType
from meshwit.lang.diagnostics import Diagnostic, ScriptError
from meshwit.lang.program import CheckedJob, Program
from meshwit.lazy import lazy_module
from meshwit.peer.control.api import PeerError
from meshwit.peer.trust.profile_marks import is_marked
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.cli.hosting import up_table
    from meshwit.client.connection import control_client, job_client
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.jobs import compiling, job_submission, peer_controllers, watched_job
    from meshwit.client.jobs.watched_job import WatchedJob
    from meshwit.lang.check import job_analysis
    from meshwit.model import parameters
    from meshwit.peer.blobs import store
    from meshwit.peer.blobs.store import BlobStore
    from meshwit.peer.control import job_messages, job_outline
    from meshwit.peer.control.job_messages import Submit
else:
    parameters, compiling = lazy_module("meshwit.model.parameters"), lazy_module("meshwit.client.jobs.compiling")
    up_table = lazy_module("meshwit.cli.hosting.up_table")
    job_analysis, store = lazy_module("meshwit.lang.check.job_analysis"), lazy_module("meshwit.peer.blobs.store")
    control_client = lazy_module("meshwit.client.connection.control_client")
    job_client = lazy_module("meshwit.client.connection.job_client")
    watched_job = lazy_module("meshwit.client.jobs.watched_job")
    job_submission = lazy_module("meshwit.client.jobs.job_submission")
    peer_controllers = lazy_module("meshwit.client.jobs.peer_controllers")
    job_messages = lazy_module("meshwit.peer.control.job_messages")
    job_outline = lazy_module("meshwit.peer.control.job_outline")

T = TypeVar("T")
IN_PROCESS_PEER_AFTER_S = 5.0
"""Seconds before this process becomes a peer itself: the system may restart a peer that is gone."""
OTHERS = "the peer of this device has different controllers from those installed here: restart it, or run with --here"

SINCE = "{} was installed since the peer of this device started: this process runs the job alone ({})"
RESTART = (
    "to use the mesh, restart the peer: meshwit down, then meshwit up"
    if not SYSTEM.can_exec
    else "to use the mesh, wait until the peer is idle: it then restarts"
)
NOTICED_WITHIN_S = 4.0
"""Time for an idle peer to notice an installation and begin restarting."""


def start_by_peer(
    program: Program, job: CheckedJob, params: Mapping[str, object], options: RunOptions, watching: Watcher
) -> WatchedJob | None:
    """Start the job, led by the first running peer; None if no peer can lead it.

    Raises:
        ParameterError: a parameter is wrong, or the peer finds one wrong.
        ScriptError: the peer finds errors in the script.
        PeerError: it refuses, or is gone before it has answered.
    """

    def start(client: ControlClient, asked: Submit, codec: Codec) -> WatchedJob:
        return _started(client, asked, codec, watching)

    return _asked(program, job, params, options, start)


def _started(client: ControlClient, asked: Submit, codec: Codec, watching: Watcher) -> WatchedJob:
    """Start a job; warn if the mesh rejects this device, since the job then runs only here."""
    job = job_submission.start(client, asked, codec, _onlooker(watching))
    if is_marked(client.folder):
        with contextlib.suppress(PeerError):
            for text in up_table.notice_texts(client.mesh().notices):
                print(text, file=sys.stderr)
    return job


class LazyCodec(Codec):
    """Codec for all installed controller types; imports controllers only for non-plain values."""

    def tagged(self, tag: str) -> WireType:
        """The type of a wire tag."""
        if not self._by_tag:
            for each in (*compiling.installed_registry().wire_types(), _shared_blobs().wire_type()):
                self.register(each)
        return super().tagged(tag)


def start_unchecked(
    source: ScriptSource, options: RunOptions, watching: Watcher
) -> tuple[WatchedJob, Program, CheckedJob] | None:
    """Start a job without parameters, led by the running peer, which also checks the script.

    None if nothing was started: whoever checks the script here then finds the reason. Raises PeerLostError, and
    ScriptError if only this process finds errors.
    """
    client = control_client.first_alive()
    if client is None:
        return None
    codec = LazyCodec()
    asked = job_client.asked_of(
        job_messages.Submit, text=source.text, filename=source.name, job=options.job, arguments=(), codec=codec,
        roots=options.roots, time_limit_s=options.time_limit_s, memory_max_bytes=options.memory_limit_bytes,
        keep_s=options.keep_s, standbys=options.standbys, unchecked=True, on_end=options.on_end,
        brief=not options.as_json,
    )  # fmt: skip
    try:
        started = _started(client, asked, codec, watching)
    except job_client.PeerLostError:
        raise
    except (PeerError, ScriptError):
        return None
    if started.outline is not None:
        return started, *job_outline.outlined(started.outline, source.text, source.name)
    try:
        program = compiling.compiled(source)
    except ScriptError:
        started.cancel()
        started.close()
        raise
    return started, program, parameters.named_job(program, options.job or None)


def leave_to_peer(program: Program, job: CheckedJob, params: Mapping[str, object], options: RunOptions) -> str | None:
    """Start the job on a running peer without following it, and return its id. None and errors as `start_by_peer`."""
    return _asked(program, job, params, options, lambda *asked: job_submission.leave(*asked))


def plan_by_peer(
    program: Program, job: CheckedJob, params: Mapping[str, object], options: RunOptions
) -> list[str] | None:
    """A human-readable plan of each peer's share, with the first running peer as leader; None if none can lead.
    Raises as `start_by_peer`."""
    return _asked(program, job, params, options, lambda client, asked, _codec: job_submission.plan(client, asked))


def attach_by_peer(
    client: ControlClient, job: str, options: ResultOptions, watching: Watcher, home: Path | None = None
) -> WatchedJob:
    """Follow a job of the mesh, by its id, through a peer, with all events that are kept. Raises PeerError."""
    codec = compiling.installed_registry().codec(_shared_blobs().wire_type())
    onlooker, only = _onlooker(watching, home), list(options.only) or None
    return job_submission.attach(client, job, codec, onlooker, only, after=0, brief=not options.as_json)


def _onlooker(watching: Watcher, home: Path | None = None) -> job_submission.Onlooker:
    def not_done(message: str, hint: str) -> None:
        watching.say(harmless(f"{message} ({hint})" if hint else message))

    return job_submission.Onlooker(_finder(watching, home), watching.say, watching, not_done)


def _finder(watching: Watcher, home: Path | None) -> Callable[[], ControlClient | None]:
    """Finds peers of this device. After a while without one, this process becomes a peer itself, unless that was
    tried."""
    running = watched_job.RunningPeers(home)
    own_from: float | None = None if home is None else math.inf

    def find() -> ControlClient | None:
        nonlocal own_from
        client = running()
        if own_from is None:
            own_from = time.monotonic() + IN_PROCESS_PEER_AFTER_S
        if client is not None or time.monotonic() < own_from:
            return client
        own_from = math.inf
        return ensure_peer(watching.say)

    return find


def _asked(
    program: Program,
    job: CheckedJob,
    params: Mapping[str, object],
    options: RunOptions,
    ask: Callable[[ControlClient, Submit, Codec], T],
) -> T | None:
    client = _leading_peer(options)
    if client is None:
        return None
    blobs = _shared_blobs()
    codec = compiling.installed_registry().codec(blobs.wire_type())
    arguments = parameters.bind_parameters(job, (), params, program.offer, blobs)
    try:
        submission = job_submission.submission(
            program, job.name, arguments, codec, roots=options.roots, time_limit_s=options.time_limit_s,
            memory_max_bytes=options.memory_limit_bytes, keep_s=options.keep_s, standbys=options.standbys,
            only=list(options.only) or None, on_end=options.on_end, brief=not options.as_json,
        )  # fmt: skip
        return ask(client, submission, codec)
    except control_client.NoAnswerError:
        return None
    except control_client.OtherVersionError as error:
        if not options.quiet:
            print(f"{error.message}: this process runs the job alone ({error.hint})", file=sys.stderr)
        return None
    except job_client.ArgumentsRefusedError as error:
        raise parameters.ParameterError(error.message) from None
    except ScriptError:  # compiled here, the script had no errors
        refusing = client.runtime
        newer = peer_controllers.newer_than_peer(
            client.peers(), compiling.installed_registry(), job_analysis.names_used(program, job.name)
        )
        if client.runtime != refusing:  # it has since restarted
            return _asked(program, job, params, options, ask)
        if not newer:
            print(OTHERS, file=sys.stderr)
            raise
        until = time.monotonic() + NOTICED_WITHIN_S
        while SYSTEM.can_exec and time.monotonic() < until:
            if client.stopped_serving():
                return _asked(program, job, params, options, ask)
            time.sleep(0.05)
        if not options.quiet:
            print(SINCE.format(" and ".join(newer), RESTART), file=sys.stderr)
        return None


def _leading_peer(options: RunOptions) -> ControlClient | None:
    """The first peer of this device that answers, else one in this process; None if the device is in no mesh."""
    if first_running() is not None and (client := control_client.first_peer()) is not None:
        return client
    return ensure_peer() if options.quiet else ensure_peer(to_stderr)


def explained_by_peers(faults: list[Diagnostic]) -> list[Diagnostic]:
    """Annotate the script errors that a controller on another peer may explain."""
    if not any(one.code in ("WIT202", "WIT203") for one in faults) or first_running() is None:
        return faults
    try:
        client = control_client.first_peer()
        peers = [] if client is None else client.peers()
    except PeerError:
        return faults
    explained = peer_controllers.explained_by_peers(peers, compiling.installed_registry(), faults)
    return [
        msgspec.structs.replace(one, help=harmless(one.help)) for one in explained
    ]  # others named their controllers


def bound(program: Program, job: CheckedJob, params: Mapping[str, object]) -> list[Any]:
    """The values of the parameters. Raises ParameterError."""
    return parameters.bind_parameters(job, (), params, program.offer, _shared_blobs())


def _shared_blobs() -> BlobStore:
    try:
        return store.BlobStore(store.user_folder())
    except OSError as reason:
        raise CommandError(f"cannot work on this device: {reason}", code=ExitCode.FAILED) from None


@contextmanager
def peer_errors_reported() -> Iterator[None]:
    """Turns errors of the peer into errors of the command."""
    try:
        yield
    except PeerError as error:
        raise CommandError(harmless(error.message), harmless(error.hint), ExitCode.FAILED) from None
