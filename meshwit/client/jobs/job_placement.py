"""Start jobs for the command line and for Python.

`_on_mesh` chooses where a job starts. If no peer can lead it, the functions return None and the caller runs the job in
its own `Session`. Modules that only one of these paths needs are imported lazily.
"""

import contextlib
import math
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from meshwit.client.connection.activity_notice import first_running
from meshwit.client.connection.peer_files import keep_if_same_files
from meshwit.client.console import log_warning
from meshwit.client.device.in_process_peer import ensure_peer
from meshwit.client.jobs.borrowing_consent import NEEDS_PEER
from meshwit.client.jobs.script_sources import ScriptSource
from meshwit.client.local_fallback_notice import is_in_task, warn_unusable_members
from meshwit.codec import Codec, WireType
from meshwit.lang.compiled_script import CheckedJob, CompiledScript
from meshwit.lang.diagnostics import Diagnostic, ScriptError
from meshwit.lazy import lazy_module
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.peer.control.api import InstallingError, OutdatedPeerError, PeerError
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.client.connection import control_client, job_client
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.delivery import script_sending
    from meshwit.client.jobs import compiling, job_submission, option_keywords, peer_controllers, watched_job
    from meshwit.client.jobs.watched_job import WatchedJob
    from meshwit.events import JobEvent
    from meshwit.files import blob_store
    from meshwit.files.blob_store import BlobStore
    from meshwit.lang import parameter_binding
    from meshwit.lang.check import job_analysis
    from meshwit.lang.runtime import missing_modules
    from meshwit.peer.control import job_messages, job_outline
    from meshwit.peer.control.job_messages import Submit
else:
    parameter_binding, compiling = (
        lazy_module("meshwit.lang.parameter_binding"),
        lazy_module("meshwit.client.jobs.compiling"),
    )
    job_analysis, blob_store = lazy_module("meshwit.lang.check.job_analysis"), lazy_module("meshwit.files.blob_store")
    control_client = lazy_module("meshwit.client.connection.control_client")
    job_client = lazy_module("meshwit.client.connection.job_client")
    watched_job = lazy_module("meshwit.client.jobs.watched_job")
    job_submission = lazy_module("meshwit.client.jobs.job_submission")
    peer_controllers = lazy_module("meshwit.client.jobs.peer_controllers")
    job_messages = lazy_module("meshwit.peer.control.job_messages")
    script_sending = lazy_module("meshwit.client.delivery.script_sending")
    option_keywords = lazy_module("meshwit.client.jobs.option_keywords")
    missing_modules = lazy_module("meshwit.lang.runtime.missing_modules")
    job_outline = lazy_module("meshwit.peer.control.job_outline")

Say = Callable[[str], None]
IN_PROCESS_PEER_AFTER_S = 5.0
"""Seconds before this process becomes a peer itself: the system may restart a peer that is gone."""
OTHERS = "the peer of this device has different controllers from those installed here: restart it, or run with --here"

ALONE = "this process runs the job alone ({})"
SINCE = "{} was installed since the peer of this device started: " + ALONE
RESTART = (
    "to use the mesh, restart the peer: meshwit down, then meshwit up"
    if not SYSTEM.can_exec
    else "to use the mesh, wait until the peer is idle: it then restarts"
)
NOTICED_WITHIN_S = 4.0
"""Time for an idle peer to notice an installation and begin restarting."""
_RETRY_S = 0.5


class BlobFolderError(OSError):
    """This device has no usable folder for blobs."""


class JobRequest(NamedTuple):
    """A job to start.

    Attributes:
        args, params: parameter values by position and by name.
        options: further fields of `Submit`, such as `roots` and `keep_s`.
        here: use no peer.
        explain: receives the reason if the job does not start on the running peer.
        out: the destination for results that are files, if the job is detached or scheduled.
    """

    script: CompiledScript
    job: CheckedJob
    args: Sequence[object] = ()
    params: Mapping[str, object] = {}
    options: Mapping[str, Any] = {}
    here: bool = False
    explain: Say = log_warning
    out: Path | None = None

    def bind(self) -> list[Any]:
        """Return the parameter values in order. Raises ParameterError."""
        return parameter_binding.bind_parameters(self.job, self.args, self.params, self.script.offer, _shared_blobs())


def start_on_mesh(
    request: JobRequest, on_event: Callable[[JobEvent], None], say: Say = log_warning
) -> WatchedJob | None:
    """Start a job and follow it; `say` receives messages about the connection. See `_on_mesh`."""
    return _on_mesh(request, lambda client, submit, codec: _start(client, submit, codec, _make_onlooker(on_event, say)))


def detach_on_mesh(request: JobRequest) -> str | None:
    """Start a job without following it, and return its id. See `_on_mesh`."""
    return _on_mesh(
        request,
        lambda client, submit, codec: job_submission.submit_detached(client, submit, codec, request.explain),
        needs_peer=True,
    )


def plan_on_mesh(request: JobRequest) -> list[str] | None:
    """Describe each peer's share of a job, and run nothing. See `_on_mesh`."""
    request = request._replace(options={**request.options, "delivery": None})
    return _on_mesh(request, lambda client, submit, _: job_submission.plan(client, submit))


def attach_on_mesh(
    client: ControlClient,
    job: str,
    on_event: Callable[[JobEvent], None],
    say: Say = log_warning,
    *,
    only: Sequence[str] = (),
    brief: bool = False,
    home: Path | None = None,
) -> WatchedJob:
    """Follow a job by its id, starting with all retained events. Raises PeerError."""
    onlooker = _make_onlooker(on_event, say, home)
    return job_submission.attach(client, job, _codec(), onlooker, list(only) or None, after=0, brief=brief)


def _on_mesh[T](
    request: JobRequest, send: Callable[[ControlClient, Submit, Codec], T], *, needs_peer: bool = False
) -> T | None:
    """Send a request to the peer that should lead the job; None if the job must run in this process alone.

    That is the first running peer of this device or, within `in_process_peer()`, one started in this process.

    Raises:
        ParameterError: a parameter is missing, unknown or invalid.
        ScriptError: the peer finds errors in the script, or no device has the modules of an activity.
        PeerError: the peer refuses the job, or is gone before it has answered.
    """
    result = _send_when_installed(request, send, needs_peer=needs_peer)
    if result is None:
        missing_modules.require_modules(request.script, (), request.job.name)
    if result is None and request.options.get("queue", NO_OPTIONS).is_scheduled:
        raise PeerError("only a peer can start a job later", "start it with `meshwit up`, and leave out --here")
    if result is None and request.options.get("queue", NO_OPTIONS).borrow:
        raise PeerError(*NEEDS_PEER)
    return result


def _send_when_installed[T](
    request: JobRequest, send: Callable[[ControlClient, Submit, Codec], T], *, needs_peer: bool
) -> T | None:
    """Send a request, and repeat it while an installation is under way or the peer may still restart for one."""
    is_explained, outdated_since = False, math.inf
    while True:
        try:
            return _send_to_peer(request, send, needs_peer=needs_peer)
        except InstallingError as error:
            if not is_explained:
                request.explain(f"waiting, since {error.message}")
            is_explained = True
        except OutdatedPeerError as error:  # the peer may only be closing the previous job
            outdated_since = min(outdated_since, time.monotonic())
            if not SYSTEM.can_exec or time.monotonic() > outdated_since + NOTICED_WITHIN_S:
                change = error.message.rpartition(": ")[0] or error.message
                if needs_peer:
                    raise PeerError(change, RESTART) from None
                request.explain(f"{change}: {ALONE.format(RESTART)}")
                return None
        time.sleep(_RETRY_S)


def _send_to_peer[T](
    request: JobRequest, send: Callable[[ControlClient, Submit, Codec], T], *, needs_peer: bool
) -> T | None:
    if request.here or is_in_task():
        return None
    client = (control_client.first_peer() if first_running() else None) or ensure_peer(request.explain)
    if not (needs_peer or request.options.get("queue", NO_OPTIONS).is_unattended):  # otherwise its start is refused
        client = keep_if_same_files(client, request.explain)
    if client is None:
        return None
    script, job, codec = request.script, request.job.name, _codec()
    try:
        arguments = request.bind()
        submit = job_submission.make_submission(script, job, arguments, codec, **request.options)
        if not submit.queue.is_unattended or "delivery" in request.options:
            return send(client, submit, codec)
        sending = script_sending.ScriptSending(script, request.job, request.out, request.explain)
        started = send(client, submit := sending.complete(client, submit, arguments), codec)
        with contextlib.suppress(KeyboardInterrupt, PeerError):  # the job exists, so its caller must get the id
            sending.report(client, getattr(started, "id", str(started)), submit)
        return started
    except control_client.NoAnswerError as error:
        if not needs_peer:
            request.explain(f"{error.message}: this process runs the job alone")
        return None
    except job_client.ArgumentsRefusedError as error:
        raise parameter_binding.ParameterError(error.message) from None
    except ScriptError as error:
        lacking = missing_modules.find_missing_modules(script, (), job)
        if {(one.code, one.span) for one in error.diagnostics} <= {(one.code, one.span) for one in lacking}:
            raise
        # The script compiled here, so the peer has other controllers.
        refusing = client.runtime
        names = job_analysis.names_used(script, job)
        newer = peer_controllers.newer_than_peer(client.peers(), compiling.installed_registry(), names)
        if client.runtime != refusing or (newer and _await_restart(client)):
            return _on_mesh(request, send)
        if not newer:
            request.explain(OTHERS)
            raise
        request.explain(SINCE.format(" and ".join(newer), RESTART))
        return None


def _await_restart(client: ControlClient) -> bool:
    """Wait briefly for a peer to notice an installation; True if it restarts."""
    until = time.monotonic() + NOTICED_WITHIN_S
    while SYSTEM.can_exec and time.monotonic() < until:
        if client.has_stopped():
            return True
        time.sleep(0.05)
    return False


def _start(client: ControlClient, submit: Submit, codec: Codec, onlooker: job_submission.Onlooker) -> WatchedJob:
    """Start a job; warn about members that it cannot use."""
    job = job_submission.start(client, submit, codec, onlooker)
    warn_unusable_members(client.folder, client.mesh)
    return job


def _codec() -> Codec:
    return compiling.installed_registry().codec(_shared_blobs().wire_type())


def _make_onlooker(on_event: Callable[[JobEvent], None], say: Say, home: Path | None = None) -> job_submission.Onlooker:
    def report_refusal(message: str, hint: str) -> None:
        say(sanitize(f"{message} ({hint})" if hint else message))

    return job_submission.Onlooker(_make_peer_finder(say, home), say, on_event, report_refusal)


class LazyCodec(Codec):
    """Codec for all installed controller types; imports controllers only for non-plain values."""

    def tagged(self, tag: str) -> WireType:
        """The type of a wire tag."""
        if not self._by_tag:
            for wire_type in (*compiling.installed_registry().wire_types(), _shared_blobs().wire_type()):
                self.register(wire_type)
        return super().tagged(tag)


def start_unchecked(
    source: ScriptSource, job: str, options: Mapping[str, Any], on_event: Callable[[JobEvent], None], say: Say
) -> tuple[WatchedJob, CompiledScript, CheckedJob] | None:
    """Start a job without parameters, led by the running peer, which also checks the script.

    None if nothing was started: checking the script here then finds the reason. Raises PeerLostError, and
    ScriptError if only this process finds errors.
    """
    client = control_client.first_alive()
    if client is None:
        return None
    codec = LazyCodec()
    asked = job_client.make_first_message(
        job_messages.Submit,
        text=source.text,
        filename=source.name,
        job=job,
        arguments=(),
        codec=codec,
        unchecked=True,
        **options,
    )
    try:
        started = _start(client, asked, codec, _make_onlooker(on_event, say))
    except job_client.PeerLostError:
        raise
    except PeerError, ScriptError:
        return None
    assert started.outline is not None
    return started, *job_outline.script_from_outline(started.outline, source.text, source.name)


def _make_peer_finder(say: Say, home: Path | None) -> Callable[[], ControlClient | None]:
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
        return ensure_peer(say)

    return find


def find_missing_modules(script: CompiledScript) -> list[Diagnostic]:
    """Return an error for each call whose modules neither this device nor the mesh of its running peer has."""
    elsewhere: list[str] = []
    if missing_modules.list_lacking(script) and first_running() is not None:
        with contextlib.suppress(PeerError):
            client = control_client.first_peer()
            elsewhere = [] if client is None else client.controllers()
    return missing_modules.find_missing_modules(script, elsewhere)


def check_against_mesh(script: CompiledScript | None, found: list[Diagnostic]) -> list[Diagnostic]:
    """Complete the checker's findings with what the mesh knows. `script` is None if they include errors."""
    if script is None:
        return add_peer_hints(found)
    return sorted([*found, *find_missing_modules(script)], key=lambda one: one.span)


def add_peer_hints(errors: list[Diagnostic]) -> list[Diagnostic]:
    """Annotate the script errors that a controller on another peer may explain."""
    if not any(one.code in ("WIT202", "WIT203") for one in errors) or first_running() is None:
        return errors
    try:
        client = control_client.first_peer()
        peers = [] if client is None else client.peers()
    except PeerError:
        return errors
    explained = peer_controllers.add_peer_hints(peers, compiling.installed_registry(), errors)
    return [
        msgspec.structs.replace(one, help=sanitize(one.help)) for one in explained
    ]  # others named their controllers


def _shared_blobs() -> BlobStore:
    try:
        return blob_store.BlobStore(blob_store.user_folder())
    except OSError as reason:
        raise BlobFolderError(f"cannot work on this device: {reason}") from reason


def python_request(
    script: CompiledScript,
    job: str | None,
    args: Sequence[object],
    params: Mapping[str, object],
    *,
    may_run_here: bool = False,
) -> JobRequest:
    """Build a request from Python arguments. Raises ParameterError.

    `keep_s`, `standbys`, `here` and the fields of `JobOptions` are options, unless the job has such parameters.
    """
    checked = parameter_binding.named_job(script, job)
    names = {"keep_s", "standbys", *JobOptions.__struct_fields__, *["here"] * may_run_here} - {
        parameter.name for parameter in checked.parameters
    }
    named = dict(params)
    options = {name: named.pop(name) for name in names & params.keys()}
    if queue := {name: options.pop(name) for name in JobOptions.__struct_fields__ if name in options}:
        try:
            options["queue"] = option_keywords.convert_job_options(queue)
        except TypeError as error:
            raise parameter_binding.ParameterError(str(error)) from None
    here = bool(options.pop("here", False))
    return JobRequest(script, checked, args, named, {"roots": [Path.cwd()], **options}, here)
