"""Everything that a run in a view has learned about the caller's files, for the run cache.

`observations` omits what cannot matter within one job. A trace omits nothing, and names the program behind each access.
Programs are positions in `InputTrace.programs`.
"""

import enum
from typing import Final

import msgspec

from meshwit.workspace.observations import FileStatus

TRACE_FORMAT: Final = 4
"""Change it whenever a trace or a condition of the run cache changes its meaning."""
USABLE_FORMATS: Final = (3, TRACE_FORMAT)
"""Earlier ones lack conditions."""


class FirstWrite(enum.IntEnum):
    """How a run began to change a path."""

    NONE = 0
    OPENED = 1
    """The file was opened for writing, with the earlier content left in place."""
    APPENDED = 2
    TRUNCATED = 3
    EXCLUSIVE = 4
    """It was created in a way that fails if the name is taken."""
    REMOVED = 5
    RENAMED_OVER = 6


class TracedProgram(msgspec.Struct, frozen=True, array_like=True):
    """A binary, and its arguments with a null byte after each."""

    executable: bytes
    arguments: bytes


class TracedPath(msgspec.Struct, omit_defaults=True):
    """The uses of what the caller had at one path.

    Attributes:
        status: None if it was absent. The mode is 0 if the lookup was refused.
        is_needed: its presence or absence mattered, whatever the run did to it afterwards.
        lookups: the programs of the first ones, until it was written.
        examiners: the programs that saw its status, and whether each asked by name rather than for an open file.
        creation_mode: the permissions that the write gives, or would give, a new file.
        readers: the programs that opened it for reading.
    """

    status: FileStatus | None = None
    is_read: bool = False
    is_needed: bool = False
    lookups: list[int] = []
    examiners: dict[int, bool] = {}
    write: FirstWrite = FirstWrite.NONE
    writer: int = 0
    creation_mode: int | None = None
    readers: set[int] = set()
    # Only format 3 fills these. They are not used, and their names must not get another meaning.
    time_readers: set[int] = set()
    is_compared: bool = False


class TracedListing(msgspec.Struct, frozen=True, array_like=True):
    """One listing of a folder; see `FolderNames` and `module_searches`."""

    path: bytes
    program: int
    names: bytes
    types: bytes
    changed_ns: int
    is_module_search: bool = False


class InputTrace(msgspec.Struct, omit_defaults=True):
    """The trace of one run.

    Attributes:
        tool_variables: the names of the shell settings and exported functions with which any program was started.
        umasks: those with which programs were started.
        script_runners: the programs that have read an executable file of the run's making, as bash does without `#!`.
        has_moved_folders: it has moved or removed a folder of the caller, so one path may have meant several things.
        obstacle: why the trace is incomplete; it completes "it ...".
    """

    format: int = 0
    programs: list[TracedProgram] = []
    paths: dict[bytes, TracedPath] = {}
    listings: set[TracedListing] = set()
    tool_variables: set[bytes] = set()
    umasks: set[int] = set()
    script_runners: set[int] = set()
    has_moved_folders: bool = False
    obstacle: str = ""
    # Only format 3 fills these. They are not used, and their names must not get another meaning.
    device_paths: set[tuple[int, bytes]] = set()
    launcher: int | None = None
    started_files: set[bytes] = set()
    sought_modules: set[bytes] = set()
    uses_bytecode: bool = False
