"""Recognizes the changes in a folder that no run has made, or that runs may share."""

import contextlib
import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import psutil

from meshwit.programs.in_place.supervised_run import NESTING_VARIABLE
from meshwit.system import SYSTEM
from meshwit.workspace.commits.journal_file import UNFINISHED_PHASES, JournalFile
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import fold_name, locate

_OF_FILE_MANAGERS: Final = frozenset({".ds_store", ".directory", "desktop.ini", "thumbs.db"})
"""These change when someone merely looks at the folder."""
_ANCESTORS: Final = 3
"""On Windows, two launchers stand between the shell and this process."""


class OtherWriters:
    """What meshwit itself, the shell around it, and tools with caches write to one folder.

    Args:
        folder: free of symbolic links.
        own_folders: where meshwit keeps its files, which may be inside it.
        take_records: returns further files that the job writes for itself. It knows each before that is written.
    """

    def __init__(
        self,
        folder: Path,
        kinds: PathKinds,
        journal: JournalFile,
        own_folders: Iterable[Path],
        take_records: Callable[[], Iterable[Path]],
    ) -> None:
        self._folder, self._kinds, self._journal, self._take_records = folder, kinds, journal, take_records
        self._inside = _fold(folder).rstrip("/") + "/"
        self._folders = tuple(name for own in own_folders if not self._inside.startswith(name := _fold(own) + "/"))
        self._files: set[str] = set()
        self._committed: set[str] = set()
        self._offset = self._finished_offset = journal.size
        self._has_asked_shell = False

    def note_finished_commits(self) -> None:
        """Before notifications are awaited: those of the commits that are complete by now will be among them."""
        self._offset = self._finished_offset if self._finished_offset <= self._journal.size else 0
        self._finished_offset = self._offset
        for record in self._journal.read(self._offset):
            if record.phase in UNFINISHED_PHASES:
                break
            self._finished_offset = record.end

    def read_commits(self) -> None:
        """Afterwards: find the commits that may have caused them. Each is in the journal before it changes a file."""
        transactions = (record.transaction for record in self._journal.read(self._offset))
        changed = (path for one in transactions if not one.is_in_place for path in one.list_changed())
        self._committed = {self._name(path) for path in changed}
        self._files.update(map(_fold, self._take_records()))

    def is_committed(self, path: str) -> bool:
        """Whether a recent commit has changed a path."""
        return self._name(path) in self._committed

    def is_harmless(self, path: str) -> bool:
        """Whether a change to a path says nothing about the job's runs."""
        name = self._name(path)
        is_own = name in self._files or f"{name}/".startswith(self._folders)
        return is_own or name.rpartition("/")[2] in _OF_FILE_MANAGERS or self._kinds.is_tool_state(os.fsencode(path))

    def is_job_output(self, path: str) -> bool:
        """Whether a file receives what the job prints, as with `> log` or `| tee log`."""
        with contextlib.suppress(OSError):
            status = os.stat(locate(self._folder, path))
            if status.st_ino and any(os.path.samestat(status, os.fstat(stream)) for stream in (1, 2)):
                return True
        if not self._has_asked_shell:  # this is slow, and the answer stays the same
            self._has_asked_shell = True
            self._files.update(_fold(Path(file)) for file in _list_files_of_shell(self._folder))
        return self._name(path) in self._files

    def _name(self, path: bytes | str) -> str:
        return fold_name(locate(self._folder, path).as_posix())


def _fold(file: Path) -> str:
    return fold_name(Path(os.path.realpath(file)).as_posix())


def _list_commands(folder: Path) -> list[psutil.Process]:
    """This process, and the meshwit commands in a folder: one of them shows the job if a peer leads it."""
    found, nesting = [psutil.Process()], os.environ.get(NESTING_VARIABLE)
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error, OSError):
            is_command = os.path.samefile(process.cwd(), folder) and "meshwit" in " ".join(process.cmdline()[:4])
            found += [process] if is_command and process.environ().get(NESTING_VARIABLE) == nesting else []
    return found


def _list_files_of_shell(folder: Path) -> list[str]:
    """The files that the shell and the other commands of its pipeline have open. Runs are not among these processes."""
    processes, files = list[psutil.Process](), list[str]()
    for command in _list_commands(folder):
        with contextlib.suppress(psutil.Error, OSError):
            for ancestor in command.parents()[:_ANCESTORS]:
                processes += ancestor, *ancestor.children()
    for process in dict.fromkeys(processes):
        with contextlib.suppress(psutil.Error, OSError, RuntimeError):
            files += (file.path for file in SYSTEM.list_open_files(process) if file.mode != "r")
    return files
