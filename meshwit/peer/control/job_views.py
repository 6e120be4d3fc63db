"""JSON records for scripts that users type into the dashboard, and for the results of jobs."""

from typing import Annotated, Any

import msgspec

from meshwit.model.job_options import NO_OPTIONS, JobOptions, parse_whole_number
from meshwit.outcome import JobState
from meshwit.peer.protocol.job_script import JobScript


class TypedScript(msgspec.Struct, frozen=True):
    """A script; `filename` is its name in messages."""

    text: str
    filename: str = "script.wit"


class TypedOptions(msgspec.Struct, frozen=True):
    """Options as a user has typed them.

    Attributes:
        priority: replaces that of the job's other options, unless it is empty.
        zone: the user's time zone, for a start time that names none. Empty for that of this device.
    """

    priority: str = ""
    zone: str = ""

    def apply_to(self, options: JobOptions) -> JobOptions:
        """Return the options with these. Raises ValueError."""
        if not self.priority.strip():
            return options
        return msgspec.structs.replace(options, priority=parse_whole_number(self.priority, "priority"))


class TypedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job of a script, with its parameters as strings, as `meshwit run` takes them.

    Attributes:
        job: its name; empty for the first one.
        parameters: by name; the others keep their defaults.
        earlier: the id of a job whose values the parameters in `kept` take.
        folder: an absolute path; activities may read and write there. Empty for none.
        files: parameters may name files of this device.
        upload: if given, file parameters name its files instead, by paths or patterns. Without `folder`, the job
            works in a copy of it.
        queue, guest, full_access: see `Submission`.
    """

    text: str
    filename: str = "script.wit"
    job: str = ""
    parameters: dict[str, str] = {}
    earlier: str = ""
    kept: list[str] = []
    folder: str = ""
    files: bool = True
    upload: str = ""
    queue: JobOptions = NO_OPTIONS
    typed: TypedOptions = TypedOptions()
    guest: Annotated[str, msgspec.Meta(max_length=64)] = ""
    full_access: bool = False


class EarlierValue(msgspec.Struct, frozen=True):
    """The value that a parameter had in an earlier job.

    Attributes:
        is_kept: `TypedJob.kept` may name it. With neither this nor `text`, the value is unknown.
        text: gives the same value when it is typed; None if no text does, or if it would be too long.
        summary: the beginning of the value, for display.
    """

    name: str
    is_kept: bool
    text: str | None = None
    summary: str = ""


class EarlierInputs(msgspec.Struct, frozen=True):
    """What is needed to run a job again, besides its script.

    Attributes:
        values: of the parameters that may not have had their defaults.
        folder, upload: as in `TypedJob`.
        is_upload_lost: it had an upload, which is no longer stored on this device.
    """

    values: list[EarlierValue]
    folder: str = ""
    upload: str = ""
    is_upload_lost: bool = False


class WrittenFile(msgspec.Struct, frozen=True):
    """A file in a job's working folder. Its `address` works without a token; only the first files have one."""

    path: str
    size: int
    address: str


class WrittenFiles(msgspec.Struct, frozen=True):
    """The files that a job has created or changed in its copy of an upload.

    Attributes:
        folder: that copy; empty unless the job was started on this device with an upload.
        archive: the address of a ZIP archive with all of them. It works without a token.
    """

    folder: str = ""
    files: list[WrittenFile] = []
    archive: str = ""


class ParameterView(msgspec.Struct, frozen=True):
    """A parameter of a job; `usage` says in a few words how it is written."""

    name: str
    type: str
    is_required: bool
    usage: str


class TypedJobView(msgspec.Struct, frozen=True):
    """A job in a script."""

    name: str
    parameters: list[ParameterView]


class CheckedScript(msgspec.Struct, frozen=True):
    """What `meshwit check --json` says of a script, and its jobs if it has no errors."""

    diagnostics: list[dict[str, Any]]
    jobs: list[TypedJobView] = []


class FileView(msgspec.Struct, frozen=True, kw_only=True):
    """A file among the results of a job.

    Attributes:
        name: under which `meshwit result` writes it.
        place: its position in the value, if that is a collection.
        hash: BLAKE2b-256 of its bytes.
    """

    name: str
    place: int | None = None
    hash: str
    size: int
    media_type: str


class ResultView(msgspec.Struct, frozen=True, kw_only=True):
    """A variable of a job, or what it returned.

    Attributes:
        text: the beginning of the value; empty if it consists of files.
        files: the first `FILES_MAX` of `count`.
    """

    name: str
    text: str = ""
    files: list[FileView] = []
    count: int = 0


class ResultsView(msgspec.Struct, frozen=True, kw_only=True):
    """How a job has ended.

    Attributes:
        error: the reason why it failed.
        line: of the script where it failed, or 0.
        trace: the messages that the script traced.
    """

    state: JobState
    script: JobScript
    results: list[ResultView] = []
    error: str = ""
    line: int = 0
    trace: list[str] = []
