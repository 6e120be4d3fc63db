"""Everything that a run in a view has learned about the caller's files, for the run cache.

`observations` omits what cannot matter within one job. A trace omits nothing, and names the program behind each access.
Programs are positions in `InputTrace.programs`.
"""

from __future__ import annotations

import enum
import re
from typing import Final

import msgspec

from meshwit.workspace.observations import FileStatus

TRACE_FORMAT: Final = 3
"""Change it whenever a trace or a condition of the run cache changes its meaning. Others are not used."""
ANY_MODULE: Final = b"*"
TOOL_VARIABLES: Final = re.compile(
    rb"(LD_PRELOAD|LD_AUDIT|BASH_ENV|BASH_FUNC_[^=]*|BASHOPTS|SHELLOPTS|GLOBSORT|TZDIR)=|TZ=(?!:?\w)"
)
"""These change what a standard tool can do or see."""


class FirstWrite(enum.IntEnum):
    """How a run began to change a path."""

    NONE = 0
    OPENED = 1
    """For writing, with the earlier content left in place."""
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

    @property
    def is_python(self) -> bool:
        """Whether the binary is named like CPython."""
        return bool(re.search(rb"/python[\d.]*t?\Z", self.executable))

    @property
    def has_shell_name(self) -> bool:
        """Whether it is named like bash or dash."""
        return self.executable.endswith((b"/bash", b"/dash"))


class TracedPath(msgspec.Struct, omit_defaults=True):
    """The uses of what the caller had at one path.

    Attributes:
        status: None if it was absent. The mode is 0 if the lookup was refused.
        is_needed: its presence or absence mattered, whatever the run did to it afterwards.
        lookups: the programs of the first ones, until it was written.
        examiners: the programs that saw its status, and whether each asked by name rather than for an open file.
        creation_mode: the permissions that the write gives, or would give, a new file.
        readers: the programs that opened it for reading.
        time_readers: those examiners whose own code may have seen its times.
        is_compared: a shell has compared its status with that of another path.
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
    time_readers: set[int] = set()
    is_compared: bool = False


class TracedListing(msgspec.Struct, frozen=True, array_like=True):
    """One listing of a folder; see `FolderNames`."""

    path: bytes
    program: int
    names: bytes
    types: bytes
    changed_ns: int
    is_module_search: bool = False


class InputTrace(msgspec.Struct, omit_defaults=True):
    """The trace of one run.

    Attributes:
        device_paths: the paths outside the view that programs have named, such as those in `/proc`.
        launcher: the program of meshwit that has started the command.
        tool_variables: the names of those `TOOL_VARIABLES` with which any program was started.
        started_files: the binaries and scripts that the kernel has executed.
        umasks: those with which it has.
        script_runners: the programs that have read an executable file of the run's making, as bash does without `#!`.
        sought_modules: the last parts of the names that Python has tried to import.
        uses_bytecode: something other than an import has used Python's cache folders.
        has_moved_folders: it has moved or removed a folder, so one path may have meant several things.
        obstacle: why the trace is incomplete; it completes "it ...".
    """

    format: int = 0
    programs: list[TracedProgram] = []
    paths: dict[bytes, TracedPath] = {}
    listings: set[TracedListing] = set()
    device_paths: set[tuple[int, bytes]] = set()
    launcher: int | None = None
    tool_variables: set[bytes] = set()
    started_files: set[bytes] = set()
    umasks: set[int] = set()
    script_runners: set[int] = set()
    sought_modules: set[bytes] = set()
    uses_bytecode: bool = False
    has_moved_folders: bool = False
    obstacle: str = ""
