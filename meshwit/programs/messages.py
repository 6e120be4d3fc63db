"""What a caller sends for one run of a program, and what comes back.

Paths and commands are bytes, since file names need not be valid Unicode. See `workspace.paths`.
"""

import hashlib
from collections.abc import Iterable
from typing import Annotated, Any, Final

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.blob import Blob, BlobSource
from meshwit.files.program_control import ControlKey
from meshwit.programs.respelling import MarkedCommand
from meshwit.workspace.entries import Content, CopyFindings, Entries, StoredContent
from meshwit.workspace.file_view.availability import ViewTerms
from meshwit.workspace.input_trace import InputTrace
from meshwit.workspace.live_paths import LivePaths
from meshwit.workspace.observations import TaskObservations
from meshwit.workspace.transient_contents import BundledParts

HOME_VARIABLE: Final = "MESHWIT_RUN_HOME"
"""A secret and the caller's folder in hexadecimal, joined by `:`. Like all such variables, it stays on the device."""
type Packed = tuple[bytes, list[Blob]]
"""An encoded message, and the blobs that the mesh must deliver with it."""


class RunAttachment(msgspec.Struct, frozen=True, omit_defaults=True):
    """Lets the caller reach a running program; see `ProgramControl`.

    Attributes:
        streams_input: its stdin arrives that way, instead of with the request.
        merges_output: its stdout goes to its stderr, which keeps their order.
    """

    key: ControlKey
    streams_input: bool = False
    merges_output: bool = False
    output_bytes_max: int | None = None


class CacheQuery(msgspec.Struct, frozen=True):
    """Asks a device's run cache for these `blobs`, or else for the entries of one folder that are not `known`."""

    scope: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    known: frozenset[str] = frozenset()
    blobs: list[StoredContent] = []


class RunRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run.

    Attributes:
        command: a line for a POSIX shell.
        layers: encoded `Entries` that many runs share. Later ones override earlier ones, and `files` override all.
        append_only: the targets of `>>`.
        variables: set on every device, whoever owns it.
        folder: the caller's folder, if the run needs it and so cannot run on another device.
        in_place: run in `folder` itself.
        keep_failed: return the changes of a run whose exit code is not 0.
        programs: must be installed on other devices.
        probe: a command, and the output that it must have on this device.
        rewritten: the targets of `>`.
        job: identifies the job to its workers. Without it, the caller does not validate the reply, and gets an error
            for an attempt that must not be applied.
        snapshot: counts how often the caller has listed its folder.
        named, patterns: what the command names. The caller's device makes its own, complete copy from these.
        is_partial: of the folder itself; see `PathEntry`.
        lineage: the encoded `Lineage` of the folder.
        real_root: what the root of the lineage is called on the caller's device; None if its names are made up.
        caller_programs: programs that the caller has, separated by `/`.
        is_final: it cannot be repeated, so the caller's device must not leave any folder out of its copy.
        is_fenced: the caller's device can repeat it, so it should not write to another device's own folders.
        takes_turns: with `in_place`, do not overlap runs that share files with it.
        alone: with `in_place`, wait for other such runs in the folder.
        wants_leftovers: run nothing, and return the new files of the job's interrupted runs.
        view: it runs in a file view where one is possible. The other fields then describe the fallback.
        local_paths: these are each device's own.
        folder_variables: the entries of variables with paths in the folder; see `job_variables.folder_variables`.
        caller_variables: those that this device may know, unless the job's stream carries them.
        is_away: no device is the caller's, not even that of the job's leader.
        trace: on the caller's device, the file in which its view lists the paths that it uses.
        reply: the encoded `RunOutcome` of a run that is cached, or has ended under an earlier leader. Nothing runs.
        traces_inputs: a view returns `RunReply.inputs`, for the run cache.
        cache_query: run nothing, and answer this.
        pipes_stdin: `stdin` is a pipe. A file would start again when it is opened as `/dev/stdin`.
        takes_transient: a view may return its files as `transient_contents`.
        live: its view sends these while it runs.
        completeness: the `Completeness` that the caller has provided, as far as it could.
        system: the caller's value of `os`.
        like_systems: only these may run it, since its tools differ on others; empty for all.
        may_wait: its view may show it statuses that were fetched for its batch, and hold its reply for the others.
        marked, checked: see `RunPaths`.
        supervisor_port: where the caller's device asks for the turn of a run in place; see `in_place`.
        supervisor_secret: for that, if the job has no `HOME_VARIABLE`. Only requests for the caller's device have it.
        is_only_run: its supervisor serves no other run, so in place it would keep other commands waiting.
        revision: see `outdated_requests`; 0 if it must not be returned unstarted.
        journal, title: of its job, for the changes that its view applies while it runs.
        is_logged: those changes must go through the peer, which logs them for the job's standbys.
        takes_turn: the earlier runs that share its files were applied before it was prepared.
    """

    command: bytes
    layers: list[StoredContent] = []
    files: Entries = {}
    append_only: list[bytes] = []
    stdin: Content = b""
    variables: dict[bytes, bytes] = {}
    umask: int = 0o022
    folder: bytes = b""
    in_place: bool = False
    timeout_s: float | None = None
    keep_failed: bool = True
    programs: list[str] = []
    probe: tuple[str, bytes] | None = None
    rewritten: list[bytes] = []
    job: str = ""
    snapshot: int = 0
    named: list[bytes] = []
    patterns: list[bytes] = []
    is_partial: bool = False
    lineage: Content = b""
    real_root: bytes | None = None
    caller_programs: Content = b""
    is_final: bool = False
    is_fenced: bool = False
    takes_turns: bool = False
    alone: bool = False
    wants_leftovers: bool = False
    folder_variables: dict[bytes, list[bytes]] = {}
    view: ViewTerms | None = None
    local_paths: tuple[bytes, ...] = ()
    caller_variables: dict[str, str] = {}
    is_away: bool = False
    attachment: RunAttachment | None = None
    trace: bytes = b""
    reply: bytes = b""
    traces_inputs: bool = False
    cache_query: CacheQuery | None = None
    pipes_stdin: bool = False
    takes_transient: bool = False
    live: LivePaths | None = None
    completeness: int = 0
    system: str = ""
    like_systems: tuple[str, ...] = ()
    may_wait: bool = False
    marked: MarkedCommand | None = None
    checked: list[bytes] = []
    supervisor_port: int = 0
    supervisor_secret: str = ""
    is_only_run: bool = False
    revision: int = 0
    journal: str = ""
    title: str = ""
    is_logged: bool = False
    takes_turn: bool = False


class RunReply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The end of one run.

    Attributes:
        exit_code: -1 if there is an `error`, and 0 if a `signal` ended it.
        error: why it has no result of its own, such as a timeout.
        missed: omitted paths that it tried to use.
        left_processes: processes outlived it, and were killed.
        was_group_killed: some of those were not detached servers, and may have had work to finish.
        proof: the secret of `HOME_VARIABLE`, if it ran on the caller's device; see also `derive_view_proof`.
        observations: if it ran in a file view.
        was_signalled: its caller has sent it a signal, as with Ctrl-C.
        stdin_used: the bytes that it has read, if its request has an `attachment`.
        why_no_view: why a device that should have mounted one could not.
        why_in_place: completes "it ...", if the caller's device could not copy the folder.
        missing_locales: the caller's locales that the device replaced by a neutral one.
        is_unguarded: it ran in a view on another device that does not notice connections to `localhost`.
        is_borrowed: it comes from a lender, and was not itself recomputed. The job's leader sets this.
        stalled_s: the part of `seconds` in which its view waited for files.
        moved_bytes: of the inputs that its view has fetched from the caller's device, and of its outputs.
        system: its device's value of `os`.
        answering_s: the part of `seconds` in which its view was computing answers for it.
        handling_s: the CPU time that its device has taken for its files before and after those `seconds`.
        own_s: the part of `seconds` in which it computed or slept, and did not wait for its view or for a core.
        core_s: its CPU time, divided by the cores of its device. Both are 0 unless they were measured.
        is_journalled: it worked in place, and its job's supervisor has recorded its changes.
        is_outdated: it has not started, and must be prepared again; see `outdated_requests`.
        has_connected: it counts as having connected to another program, so it is not repeated unasked.
        refusal: why it was not to connect, or to take a lock, if it had no view that reports this.
    """

    exit_code: int = 0
    signal: int = 0
    started: float = 0.0
    seconds: float = 0.0
    device: str = ""
    stdout: Content = b""
    stderr: Content = b""
    changes: Entries = {}
    error: str = ""
    missed: list[bytes] = []
    left_processes: bool = False
    timed_out: bool = False
    findings: CopyFindings = CopyFindings()
    proof: str = ""
    why_in_place: str = ""
    missing_locales: list[str] = []
    observations: TaskObservations | None = None
    stdin_used: int = 0
    why_no_view: str = ""
    was_group_killed: bool = False
    inputs: InputTrace | None = None
    is_unguarded: bool = False
    is_borrowed: bool = False
    stalled_s: float = 0.0
    moved_bytes: int = 0
    parts: BundledParts = {}
    system: str = ""
    answering_s: float = 0.0
    handling_s: float = 0.0
    own_s: float = 0.0
    core_s: float = 0.0
    was_signalled: bool = False
    is_journalled: bool = False
    is_outdated: bool = False
    has_connected: bool = False
    refusal: Discard | None = None

    @property
    def status(self) -> int:
        """The exit code as a shell reports it."""
        return self.exit_code or (self.signal and 128 + self.signal)

    @property
    def failure(self) -> str:
        """Why it failed; empty if it succeeded."""
        if self.error or not self.status:
            return self.error
        return f"killed by signal {self.signal}" if self.signal else f"exit code {self.exit_code}"

    def failed(self, error: str) -> RunReply:
        """Return a reply with the same output, but with an error and no changes."""
        return msgspec.structs.replace(self, exit_code=-1, error=error, changes={})


class RunOutcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """A try that counts, without its changes. `warnings` are codes and messages."""

    reply: RunReply
    command: bytes = b""
    slot: int = 1
    warnings: list[tuple[str, str]] = []


def derive_view_proof(secret: str) -> str:
    """The `RunReply.proof` of another device to which the caller's peer has served its files."""
    return hashlib.sha256(secret.encode()).hexdigest()


def pack(message: RunRequest | RunReply, contents: Iterable[Content | None], store: BlobSource) -> Packed:
    """Encode a message that refers to these contents."""
    blobs = {each.hash: each for each in contents if isinstance(each, StoredContent)}
    return msgspec.msgpack.encode(message), [each.bind(store) for each in blobs.values()]


def unpack[T](packed: Any, kind: type[T]) -> T:
    """Decode and validate a message from any device. Raises ValueError."""
    try:
        return msgspec.msgpack.decode(packed[0], type=kind)
    except (msgspec.MsgspecError, TypeError, LookupError, RecursionError) as reason:
        raise ValueError(f"invalid {kind.__name__}: {reason}") from None
