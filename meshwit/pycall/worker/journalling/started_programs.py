"""Finds the paths that a call's subprocess names, and notices if it removes others.

The second part keeps `undo` from removing an archive or a converted file whose source is gone, and was not saved.
"""

import contextlib
import glob
import itertools
import os
import re
import shlex
from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.system import known_tools
from meshwit.system.known_entries import name_tool
from meshwit.workspace.folder_listing import KEPT_FOLDER
from meshwit.workspace.paths import locate

NAMES_MAX: Final = 2000
"""The limit for the matches of a pattern, and for the entries that are watched below a folder."""


class NamedFiles(NamedTuple):
    """The absolute paths that a command names, which need not exist, and the folder in which it starts."""

    paths: list[str]
    append_only: list[str]
    folder: str


def find_named_files(event: str, arguments: tuple[Any, ...]) -> NamedFiles:
    """Return what the command of one of the `PROGRAM_EVENTS` names."""
    folder = Path(os.path.realpath(os.fsdecode(arguments[2] or ".") if event == "subprocess.Popen" else "."))
    given = arguments[{"os.system": 0, "os.spawn": 2}.get(event, 1)]
    if isinstance(given, str | bytes):
        command = os.fsdecode(given)
        if os.sep == "\\":  # one string, perhaps for cmd.exe
            command = re.sub(r'(?is).*\bcmd(?:\.exe)?"? /c "(.*)"', r"\1", command).replace("\\", "/")
    else:
        words = list(map(os.fsdecode, given))
        is_shell = words[1:2] == ["-c"] and known_tools.SHELLS.matches(name_tool(os.fsencode(words[0])))
        command = "; true ".join([words[2], shlex.join(words[3:])]) if is_shell else shlex.join(words)
    needs = CommandNeeds(command, folder, os.environ)
    appended = [*needs.append_only, *(each.named.path for each in needs.mentions if each.word.after == ">>")]
    mentions = [each for each in needs.mentions if each.word.after != ">>" and not each.word.is_program]
    paths = [str(locate(folder, path)) for path in (*needs.paths, *(each.named.path for each in mentions))]
    for pattern in (*needs.patterns, *(each.pattern for each in mentions if each.pattern)):
        paths += itertools.islice(glob.iglob(str(locate(Path(glob.escape(str(folder))), pattern))), NAMES_MAX)
    return NamedFiles(paths, [str(locate(folder, path)) for path in appended], str(folder))


class OldFiles:
    """The files in some folders that are older than a job's first change, so that its programs have not made them."""

    def __init__(self, before_ns: int) -> None:
        self._before_ns = before_ns
        self._below: dict[str, list[str]] = {}
        self._listings: dict[str, tuple[int, set[str]]] = {}

    def watch(self, root: str) -> None:
        """Note the files below a folder, the nearest first, unless that has been done."""
        if root in self._below:
            return
        self._below[root], pending, room = [], deque([root]), NAMES_MAX
        while pending and room > 0:
            with contextlib.suppress(OSError), os.scandir(folder := pending.popleft()) as listing:
                modified_ns, entries = os.stat(folder).st_mtime_ns, list(itertools.islice(listing, room))
                room -= len(entries)
                folders = {entry for entry in entries if entry.is_dir(follow_symlinks=False)}
                pending += sorted(entry.path for entry in folders if entry.name != KEPT_FOLDER)
                old = {entry.name for entry in entries if entry not in folders and self._is_old(entry)}
                self._listings.setdefault(folder, (modified_ns, old))
                self._below[root].append(folder)

    def take_vanished(self, roots: Iterable[str]) -> Iterator[str]:
        """Yield the files below watched folders that have disappeared since the last call."""
        for folder in {folder for root in roots for folder in self._below[root]}:
            (modified_ns, old), present = self._listings[folder], set()
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                if not old or modified_ns == (modified_ns := os.stat(folder).st_mtime_ns):
                    continue
                is_few = len(old) < NAMES_MAX // 100  # the folder may be filling up with outputs
                names = (name for name in old if os.path.lexists(os.path.join(folder, name)))
                present = set(names if is_few else os.listdir(folder))
            self._listings[folder] = modified_ns, old & present
            yield from (os.path.join(folder, name) for name in old - present)

    def _is_old(self, entry: os.DirEntry[str]) -> bool:
        with contextlib.suppress(OSError):
            return entry.stat(follow_symlinks=False).st_mtime_ns < self._before_ns
        return False
