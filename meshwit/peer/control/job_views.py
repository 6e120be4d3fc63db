"""JSON records for scripts that users type into the dashboard, and for the results of jobs."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.outcome import JobState
from meshwit.peer.protocol.job_script import JobScript


class TypedScript(msgspec.Struct, frozen=True):
    """A script; `filename` is its name in messages."""

    text: str
    filename: str = "script.wit"


class TypedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job of a script, with its parameters as strings, as `meshwit run` takes them.

    Attributes:
        job: its name; empty for the first one.
        parameters: by name; the others keep their defaults.
        folder: an absolute path; activities may read and write there. Empty for none.
        files: parameters may name files of this device.
        upload: if given, file parameters name its files instead, by paths or patterns.
        queue, guest, full_access: see `Submission`.
    """

    text: str
    filename: str = "script.wit"
    job: str = ""
    parameters: dict[str, str] = {}
    folder: str = ""
    files: bool = True
    upload: str = ""
    queue: JobOptions = NO_OPTIONS
    guest: Annotated[str, msgspec.Meta(max_length=64)] = ""
    full_access: bool = False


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
