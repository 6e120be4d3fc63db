"""The caller's side of runs: turns a command into a request, and applies the reply to the folder."""

from __future__ import annotations

import glob
import os
import posixpath
import re
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.programs.command_needs import CommandNeeds, function_variable
from meshwit.programs.messages import Packed, RunReply, RunRequest, pack, unpack
from meshwit.system import SYSTEM
from meshwit.workspace.changes import ChangeSet
from meshwit.workspace.entries import ContentPacker, EntryKind, PathEntry
from meshwit.workspace.paths import shown
from meshwit.workspace.snapshots import FolderSnapshot, FolderView, NotPortableError

NOT_APPLIED: Final = "its changes were not applied"
_CHANGES_OUTPUT: Final = re.compile(r"LANG|LC_\w+|TZ")
_OF_DEVICE: Final = frozenset({"PATH", "HOME", "PWD", "HOSTNAME", "TMPDIR", "_"})
_MISSED_SHOWN: Final = 3


class CommandOptions(NamedTuple):
    """How commands run.

    Attributes:
        include: further files, folders and patterns that runs see.
        variables: further variables and functions that reach other people's devices too.
        in_place: run in the folder itself.
    """

    include: Sequence[str] = ()
    variables: Sequence[str] = ()
    in_place: bool = False
    timeout_s: float | None = None


class PreparedRun(NamedTuple):
    """A run that is ready to be sent.

    Attributes:
        seen: the folder as it will see it.
        why_in_place: completes "it ...", if that was not asked for.
    """

    packed: Packed
    seen: Mapping[bytes, PathEntry]
    in_place: bool
    why_in_place: str

    @property
    def sent_files(self) -> list[str]:
        """The files whose content another device would get."""
        return [shown(path) for path, entry in self.seen.items() if entry.kind is EntryKind.FILE]


class CallerFolder:
    """The folder of runs that may overlap. Thread-safe.

    Args:
        environment: the caller's variables.
        local: see `FolderSnapshot`.
    """

    def __init__(self, folder: Path, store: BlobSource, environment: Mapping[str, str], *, local: bool = False) -> None:
        self._folder, self._store, self._environment, self._local = folder, store, environment, local
        self._locale = {name: value for name, value in environment.items() if _CHANGES_OUTPUT.fullmatch(name)}
        self._umask = SYSTEM.umask()
        self._lock = threading.Lock()
        self._snapshot: FolderSnapshot | None = None
        self._is_stale = False
        self._taken: set[bytes] = set()

    @property
    def unlisted(self) -> int:
        """The number of paths that are neither sent nor watched unless a command names them."""
        return self._snapshot.unlisted if self._snapshot else 0

    def refresh(self) -> None:
        """Let further runs see, and replace, what earlier ones wrote."""
        self._is_stale = True
        self._taken.clear()

    def prepare(
        self,
        command: str,
        values: Sequence[str],
        options: CommandOptions,
        stdin: bytes = b"",
        *,
        is_last_try: bool = True,
    ) -> PreparedRun:
        """Read what a command needs. Raises ValueError or OSError."""
        needs = CommandNeeds(command, self._folder, self._environment, values)
        view, why = FolderView([], {}), ""
        try:
            view = view if options.in_place else self._view(needs, options.include)
        except NotPortableError as reason:
            why = str(reason)
        except OSError as reason:
            why = f"has files that cannot be copied ({reason})"
        in_place = options.in_place or bool(why)
        variables = self._locale | {name: value for name, value in needs.variables.items() if name not in _OF_DEVICE}
        for name in (*options.variables, *map(function_variable, options.variables)):
            variables |= {name: self._environment[name]} if name in self._environment else {}
        request = RunRequest(
            os.fsencode(command), [part for each in view.layers for part in each.parts], view.files,
            [os.fsencode(each) for each in needs.append_only], ContentPacker(self._store).data(stdin),
            {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}, self._umask,
            os.fsencode(self._folder) if in_place or self._local else b"", in_place, options.timeout_s, is_last_try,
            [needs.program] if needs.program else [], rewritten=list(map(os.fsencode, needs.rewritten)),
        )  # fmt: skip
        return PreparedRun(pack(request, [request.stdin, *view.contents()], self._store), view.entries, in_place, why)

    def finish(self, run: PreparedRun, packed: Any, label: str) -> tuple[RunReply, list[ActivityWarning]]:
        """Apply a reply; call it once per run. If that fails, nothing is changed and the reply gets an error."""
        reply, warnings = RunReply(), []
        try:
            reply = unpack(packed, RunReply)
            if reply.changes:
                with self._lock:
                    conflicts = ChangeSet(
                        self._folder, self._store, reply.changes, run.seen, self._taken, label
                    ).apply()
                warnings = [ActivityWarning("file-conflict", each) for each in conflicts]
        except (OSError, ValueError) as reason:
            reply = reply.failed(f"{NOT_APPLIED}: {getattr(reason, 'strerror', None) or reason}")
        if reply.missed:
            names = ", ".join(map(shown, sorted(reply.missed)[:_MISSED_SHOWN]))
            more = f" and {len(reply.missed) - _MISSED_SHOWN:,} more" if len(reply.missed) > _MISSED_SHOWN else ""
            warnings.append(ActivityWarning("file-not-sent", f"it accessed files that were not sent: {names}{more}"))
        if reply.left_processes:
            warnings.append(ActivityWarning("processes-killed", "processes that it left running were killed"))
        changes = {path: PathEntry(each.kind) for path, each in reply.changes.items()}
        return msgspec.structs.replace(reply, changes=changes), warnings

    def _view(self, needs: CommandNeeds, include: Sequence[str]) -> FolderView:
        patterns = [*(included_pattern(self._folder, each) for each in include), *needs.patterns]
        if needs.outside:
            is_inside = Path(needs.outside).is_relative_to(self._folder)
            raise NotPortableError(f"uses {needs.outside}, {'an absolute path' if is_inside else 'outside the folder'}")
        with self._lock:
            if self._snapshot is None or self._is_stale:
                self._snapshot = FolderSnapshot(self._folder, self._store, local=self._local, earlier=self._snapshot)
                self._is_stale = False
            snapshot = self._snapshot
        return snapshot.view(needs.paths, patterns, needs.append_only)


def included_pattern(folder: Path, path: str) -> str:
    """The relative pattern for a path or pattern that the user added. Raises NotPortableError if it is outside."""
    full = Path(os.path.normpath(folder / path))
    if not full.is_relative_to(folder):
        raise NotPortableError(f"uses {path}, outside the folder")
    relative = posixpath.normpath(full.relative_to(folder).as_posix())
    return glob.escape(relative) if os.path.lexists(full) else relative
