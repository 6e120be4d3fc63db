"""Decides whether an attempt counts, and what each of its changes does to the caller's folder. Core.

A job gives the result of running its tasks on the caller's device, one at a time, in some order. Tasks run in private
copies, so an attempt counts only if it would have done the same in the folder as that is now. Otherwise it is
discarded whole, and `commits.rerun_placement` decides where it runs again.

Independent runs must not conflict. So appends are merged, and a file that runs overwrite without reading it is kept in
all versions. A copy does not show whether a run would have read a file that did not exist yet. The first such collision
is therefore a conflict, and its repeat reveals how the job uses that file. A view shows all that; see `observations`.

An attempt that has connected to another program cannot be repeated, and is judged as under GNU parallel. It conflicts
only where applying it would lose another task's update.
"""

import enum
import glob
from collections.abc import Collection, Container, Iterable, Mapping, Sequence, Set
from fnmatch import fnmatchcase
from functools import cached_property
from typing import NamedTuple

import msgspec

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.attempts.verdicts import AttemptVerdict, judge
from meshwit.workspace.entries import ABSENT_ENTRY, Content, CopyFindings, Entries, EntryKind, PathEntry
from meshwit.workspace.observations import KnownUses, TaskObservations, ViewFault
from meshwit.workspace.path_kinds import PathKinds, is_setting
from meshwit.workspace.paths import display_path, is_bytecode, link_destination, parents


class FileAction(enum.Enum):
    """What is done with one change. Changes without an action are already in effect, or are dropped."""

    PUT = enum.auto()
    REWRITE = enum.auto()
    """Like `PUT`, but the file keeps its inode, and with it its locks, its other names and its open descriptors."""
    MOVE = enum.auto()
    APPEND = enum.auto()
    KEEP_BOTH = enum.auto()
    SET_ATTRIBUTES = enum.auto()
    DELETE = enum.auto()


class Approval(NamedTuple):
    """The verdict on a valid attempt. `overwritten` are the files whose old content did not matter to it."""

    actions: dict[bytes, FileAction]
    overwritten: set[bytes]


class Attempt(NamedTuple):
    """One execution of a task in a copy or a view.

    Attributes:
        seen: the folder as it saw it.
        missed: omitted paths that it tried to use, and partial folders that it listed.
        is_home: it ran on the caller's device, which is trusted and has the whole folder.
        is_trusted: it ran on a device of the caller's owner.
        is_finished: false after a timeout, a crash or an interruption. Then it only adds to the folder.
        checks_deletions: it could have moved files out of its copy unnoticed.
        swept: the files that it does not name, and that a cleaner may have deleted.
        checks_swept: a repeat can tell who has deleted those.
        keeps_conflicts: it cannot be repeated, so both versions of a conflicting file are kept.
        append_only: files that it only appends to.
        appended: files that other runs of the job were seen to append to; None if no repeat can show that.
        overwritten: files whose absence is known not to matter to it.
        earlier: what its discarded attempt wrote to the files that conflicted.
        replaceable: files that earlier tries of the same task left.
        observations: if it ran in a view. Its changes may then have absolute paths.
        known: what else `find_outdated` needs.
        kinds: None if all its changes count as data.
        tool_state: those of its changes that it can do without; `Destination` fills this in.
        accepts_edits_after_ns: edits after this time to files that it only read do not discard it. None accepts none.
        has_connected: it has connected to another program.
        locked: the files whose real locks are held for it.
    """

    changes: Entries
    seen: Mapping[bytes, PathEntry]
    findings: CopyFindings = CopyFindings()
    missed: Sequence[bytes] = ()
    is_home: bool = False
    is_trusted: bool = True
    is_finished: bool = True
    checks_deletions: bool = False
    swept: Sequence[bytes] = ()
    checks_swept: bool = False
    keeps_conflicts: bool = False
    append_only: Container[bytes] = ()
    appended: Container[bytes] | None = None
    overwritten: Container[bytes] = ()
    earlier: Mapping[bytes, Content | None] = {}
    replaceable: Container[bytes] = ()
    observations: TaskObservations | None = None
    known: KnownUses = KnownUses()
    kinds: PathKinds | None = None
    tool_state: Set[bytes] = frozenset()
    accepts_edits_after_ns: int | None = None
    has_connected: bool = False
    locked: Container[bytes] = ()

    @classmethod
    def in_view(cls, changes: Entries, observed: TaskObservations) -> Attempt:
        """An attempt that counts if nothing is outdated. It is then known what it overwrote or appended to."""
        read = [path for path in changes if observed.was_read(path)]
        unread = changes.keys() - read
        seen = observed.describe_seen({part for path in changes for part in (*parents(path), path)})
        attempt = cls(changes, seen, CopyFindings(read=read), append_only=unread, overwritten=unread)
        return attempt._replace(observations=observed, has_connected=observed.has_connected)

    def as_remains(self) -> Attempt:
        """Return the attempt that only adds this one's files to the folder, whatever was found wrong with it."""
        observed = self.observations and msgspec.structs.replace(self.observations, fault=None, omitted={})
        changes = {path: change for path, change in self.changes.items() if path not in self.missed}
        findings = CopyFindings(read=self.findings.read)
        return self._replace(changes=changes, findings=findings, missed=(), is_finished=False, observations=observed)

    @property
    def can_repeat(self) -> bool:
        """Whether a conflict discards it."""
        return self.is_finished and not self.keeps_conflicts

    @property
    def sees_all(self) -> bool:
        """Whether nothing was kept from it."""
        return self.is_home or self.observations is not None

    @property
    def paths(self) -> set[bytes]:
        """The paths whose current state `validate` needs."""
        changed = {part for path in self.changes for part in (*parents(path), path)}
        return changed | {path for path in self.findings.read or () if path in self.seen} if changed else changed

    def may_change_outside(self, path: bytes) -> bool:
        """Whether it may change a path outside the folder: in a copy, only for the owner and if it got such paths."""
        return self.sees_all or (self.is_trusted and any(parent in self.seen for parent in parents(path)))

    def list_deleted(self) -> list[bytes]:
        """The files that it has deleted, and not moved."""
        sources = {change.source for change in self.changes.values()}
        gone = (path for path, change in self.changes.items() if change.kind is EntryKind.ABSENT)
        gone = (path for path in gone if not (self.kinds and self.kinds.is_tool_state(path)))
        return [
            path for path in gone if path not in sources and self.seen.get(path, ABSENT_ENTRY).kind is EntryKind.FILE
        ]


class CurrentPath(NamedTuple):
    """One path of the caller's folder, now.

    Attributes:
        listed_as: its spelling in the folder, if the disk also finds it under this one.
        has_result: the file already has the content that the attempt produced.
        has_other_names: it has hard links.
        is_from_job: a concurrent task of the job wrote it.
        is_being_written: the attempt wrote to it, and another process has it open for writing, as with a log.
        may_differ: a change to it does not discard an attempt that only read it.
    """

    entry: PathEntry = ABSENT_ENTRY
    listed_as: bytes = b""
    has_result: bool = False
    has_other_names: bool = False
    is_from_job: bool = False
    is_being_written: bool = False
    may_differ: bool = False


def check_findings(attempt: Attempt) -> Discard | None:
    """The part of `validate` that does not depend on the folder."""
    findings = attempt.findings
    if (observed := attempt.observations) and (fault := observed.fault or _find_omitted_data(attempt, observed)):
        return fault.as_discard()._replace(paths=[observed.shorten(fault.path)] if fault.path else ())
    if findings.was_cleaned:
        return Discard(DiscardReason.CLEANED, findings.special)
    if findings.programs:
        return Discard(DiscardReason.PROGRAM, f"lacked the program {findings.programs[0]}")
    if findings.outside:
        detail = f"used {display_path(findings.outside)} outside its copy of the folder"
        return Discard(DiscardReason.OUTSIDE, detail, [findings.outside])
    if attempt.missed:
        path = min(attempt.missed)
        is_folder = path == b"." or attempt.seen.get(path, ABSENT_ENTRY).kind is EntryKind.FOLDER
        detail = (
            f"listed the folder {display_path(path)}, which was not sent whole" if is_folder else _describe_unsent(path)
        )
        return Discard(DiscardReason.UNSENT, detail, attempt.missed)
    if findings.misspelled:
        return Discard(DiscardReason.SPELLING, findings.misspelled)
    if findings.special:
        return Discard(DiscardReason.SPECIAL, findings.special)
    unconfirmed = _find_unconfirmed(attempt)
    return None if judge(unconfirmed, has_connected=attempt.has_connected) is AttemptVerdict.COUNTS else unconfirmed


def _find_unconfirmed(attempt: Attempt) -> Discard | None:
    if (unused := attempt.findings.unused) is not None:
        return Discard(
            DiscardReason.SPELLING, f"may have taken {display_path(unused or b'.')} for text", is_unconfirmed=True
        )
    if attempt.checks_deletions and attempt.is_finished and (lost := find_unexplained_deletion(attempt)):
        detail = f"deleted {display_path(lost)} and left no file of a similar name"
        return Discard(DiscardReason.DELETION, detail, [lost], is_unconfirmed=True)
    if attempt.swept and attempt.checks_swept and attempt.is_finished:
        detail = f"deleted {display_path(attempt.swept[0])} without naming it, unless a cleaner did"
        return Discard(DiscardReason.CLEANED, detail, attempt.swept[:1], is_unconfirmed=True)
    return None


def _find_omitted_data(attempt: Attempt, observed: TaskObservations) -> ViewFault | None:
    is_tool_state = attempt.kinds.is_tool_state if attempt.kinds else lambda _: False
    return next((fault for path, fault in observed.omitted.items() if not is_tool_state(path)), None)


def describe_conflict(paths: Sequence[bytes]) -> Discard:
    """The verdict on an attempt that depends on these paths, which have changed."""
    return Discard(DiscardReason.CONFLICT, f"used {display_path(paths[0])}, which changed meanwhile", paths)


def validate(attempt: Attempt, current: Mapping[bytes, CurrentPath]) -> Approval | Discard:
    """Judge an attempt, given the state of its `paths`."""
    return check_findings(attempt) or _Validation(attempt, current).run()


def find_unexplained_deletion(attempt: Attempt) -> bytes:
    """A deleted file after which no output is named, so that it may have been moved out of sight; or empty."""
    stems: set[bytes] = set()
    for path, change in attempt.changes.items():
        if change.kind is EntryKind.FILE:  # only its name and its new folders can be named after an input
            stems.update(_stem(name) for name in (*parents(path), path) if name in attempt.changes)
    for path in attempt.list_deleted():
        if not any(_stem(name) in stems for name in (*parents(path), path) if name in attempt.changes):
            return path
    return b""


def select_unnamed(paths: Iterable[bytes], named: Collection[bytes]) -> list[bytes]:
    """Return the paths that are not among these paths and patterns, and not inside them either."""
    exact, patterns = set(named), list(filter(glob.has_magic, named))

    def is_named(path: bytes) -> bool:
        return path in exact or any(fnmatchcase(path, pattern) for pattern in patterns)

    return [path for path in paths if not any(map(is_named, (b".", *parents(path), path)))]


def _stem(path: bytes) -> bytes:
    name = path.rpartition(b"/")[2]
    return name[:1] + name[1:].partition(b".")[0]


def _describe_unsent(path: bytes) -> str:
    return f"used {display_path(path)}, which was not sent"


class _InvalidError(Exception):
    def __init__(self, reason: DiscardReason, detail: str, paths: Sequence[bytes] = ()) -> None:
        self.discard = Discard(reason, detail, paths)


class _Validation:
    """Chooses an action for each change of one attempt, and collects the conflicts."""

    def __init__(self, attempt: Attempt, current: Mapping[bytes, CurrentPath]) -> None:
        self._attempt, self._current = attempt, current
        self._read: Collection[bytes] | None = None if attempt.findings.read is None else set(attempt.findings.read)
        self._read_back = set(attempt.findings.read_back)
        self._conflicts: list[bytes] = []
        self._overwritten: set[bytes] = set()
        self._moves = {
            path: change.source for path, change in attempt.changes.items() if change.source not in (b"", path)
        }
        if not attempt.is_finished:  # a half-done run replaces nothing
            self._moves = {
                path: source
                for path, source in self._moves.items()
                if current[path].entry.kind is EntryKind.ABSENT and source in current and self._is_unchanged(source)
            }
        self._sources = set(self._moves.values())

    def run(self) -> Approval | Discard:
        try:
            self._check_moves()
            actions = {
                path: action
                for path, change in sorted(self._attempt.changes.items())
                if (action := self._decide(path, change)) is not None
            }
        except _InvalidError as error:
            return error.discard
        # Before content is destroyed, the inputs must be current too. Two runs that each delete a file because the
        # other one's file exists would otherwise delete both.
        checks_inputs = self._attempt.can_repeat and not self._attempt.has_connected
        if checks_inputs and any(self._removes_content(path, action) for path, action in actions.items()):
            inputs = (path for path in self._read or () if path in self._current and path not in self._attempt.changes)
            self._conflicts += [
                path for path in inputs if not (self._is_unchanged(path) or self._current[path].may_differ)
            ]
        if self._conflicts:
            return describe_conflict(self._conflicts)
        return Approval(actions, self._overwritten)

    def _check_moves(self) -> None:
        if len(self._sources) < len(self._moves):
            raise _InvalidError(DiscardReason.UNUSABLE, "moved one file to two places")
        for source in self._sources:
            if source not in self._attempt.changes or not self._was_file(source):
                raise _InvalidError(DiscardReason.UNUSABLE, f"moved {display_path(source)}, which it did not have")
            if not self._is_unchanged(source):
                self._conflicts.append(source)

    def _decide(self, path: bytes, change: PathEntry) -> FileAction | None:
        self._check_access(path)
        if change.kind is EntryKind.ABSENT:
            return self._decide_deletion(path)
        if change.kind is EntryKind.FOLDER:
            return self._decide_folder(path)
        if change.kind is EntryKind.LINK and not self._attempt.is_trusted:
            self._check_link(path, change)
        if path in self._moves:
            return FileAction.MOVE if self._is_unchanged(path) else self._conflict(path, None)
        if change.content is None:
            return self._decide_attributes(path) if change.source == path else None
        if change.kind is EntryKind.APPENDED:
            return self._decide_append(path)
        return self._decide_write(path, change)

    def _check_access(self, path: bytes) -> None:
        """Keep another device away from what it was not sent, and everyone from writing through links."""
        attempt, listed_as = self._attempt, self._current[path].listed_as
        if listed_as in attempt.changes and not self._is_respelled(path):
            raise _InvalidError(
                DiscardReason.SPECIAL, f"changed {display_path(path)} and {display_path(listed_as)}, one file here"
            )
        if is_bytecode(path) and not attempt.sees_all:
            raise _InvalidError(DiscardReason.UNUSABLE, f"returned {display_path(path)}, which Python would run")
        seen = self._seen_entry(path)
        is_only_end = seen.kind is EntryKind.FILE and seen.is_partial
        is_unsent = seen.kind is EntryKind.OMITTED and not (attempt.is_home and seen.is_file)
        if is_unsent or (is_only_end and attempt.changes[path].kind is not EntryKind.APPENDED):
            raise _InvalidError(DiscardReason.UNSENT, _describe_unsent(path), [path])
        for parent in parents(path):
            now, change = self._current_entry(parent), attempt.changes.get(parent)
            if change and change.kind is not EntryKind.FOLDER and attempt.changes[path].kind is not EntryKind.ABSENT:
                raise _InvalidError(
                    DiscardReason.UNUSABLE, f"wrote below {display_path(parent)}, which is not a folder"
                )
            if now.kind not in (EntryKind.FOLDER, EntryKind.ABSENT) and not (change and self._is_unchanged(parent)):
                raise _InvalidError(
                    DiscardReason.SPECIAL, f"wrote below {display_path(parent)}, which is not a folder here"
                )
            is_hidden = parent.rpartition(b"/")[2].startswith(b".") and now.kind is EntryKind.FOLDER
            is_sent = self._seen_entry(parent).kind is EntryKind.FOLDER and not self._seen_entry(parent).is_partial
            is_open = attempt.sees_all or is_sent or self._current[parent].is_from_job or path in attempt.tool_state
            if is_hidden and not is_open:
                raise _InvalidError(DiscardReason.UNSENT, _describe_unsent(parent), [parent])

    def _check_link(self, path: bytes, change: PathEntry) -> None:
        """Refuse a link from an untrusted device, unless it leads to a file that this device had.

        A later command that names the link would send its target, and let that device replace it.
        """
        target = link_destination(path, change.content) if isinstance(change.content, bytes) else None
        entry = self._attempt.changes.get(target or b"") or self._attempt.seen.get(target or b"", ABSENT_ENTRY)
        if entry.kind is not EntryKind.FILE:
            raise _InvalidError(DiscardReason.OUTSIDE, f"made {display_path(path)}, a link to no file that it had")

    def _decide_deletion(self, path: bytes) -> FileAction | None:
        # A move removes its own source. An unfinished run may not have written the file that replaces this one.
        if path in self._sources or not self._attempt.is_finished:
            return None
        may_be_gone = self._seen_entry(path).kind is EntryKind.FOLDER or self._attempt.has_connected
        if may_be_gone and self._current_entry(path).kind is EntryKind.ABSENT:
            return None
        if not self._is_unchanged(path):
            return self._conflict(path, None)
        return None if self._current_entry(path).kind is EntryKind.ABSENT else FileAction.DELETE

    def _decide_folder(self, path: bytes) -> FileAction | None:
        now = self._current_entry(path)
        if now.kind is EntryKind.FOLDER:
            is_known = self._seen_entry(path).kind is EntryKind.FOLDER and self._attempt.is_finished
            return FileAction.SET_ATTRIBUTES if is_known else None
        if now.kind is EntryKind.ABSENT or (self._is_unchanged(path) and self._attempt.is_finished):
            return FileAction.PUT
        raise _InvalidError(
            DiscardReason.CONFLICT, f"made the folder {display_path(path)}, where a file is now", [path]
        )

    def _decide_attributes(self, path: bytes) -> FileAction | None:
        if not (self._was_file(path) and self._attempt.is_finished):
            return None
        if self._is_unchanged(path) or (self._is_unread(path) and self._current_entry(path).kind is EntryKind.FILE):
            return FileAction.SET_ATTRIBUTES
        return None if self._attempt.has_connected else self._conflict(path, None)

    def _decide_append(self, path: bytes) -> FileAction | None:
        seen, now = self._seen_entry(path), self._current_entry(path)
        if self._is_unchanged(path):
            return FileAction.PUT if now.kind is EntryKind.ABSENT else FileAction.APPEND
        if self._attempt.has_connected and now.kind in (EntryKind.FILE, EntryKind.ABSENT):
            return FileAction.APPEND if now.kind is EntryKind.FILE else FileAction.PUT
        if now.kind is EntryKind.FILE:
            is_read = self._read is not None and path in self._read
            if path in self._attempt.append_only and path in self._attempt.seen and not is_read:
                return FileAction.APPEND
            # It may also have been overwritten with a longer version, until a repeat has shown otherwise.
            is_known = self._attempt.appended is None or path in self._attempt.appended
            if self._is_unread(path) and is_known and now.size >= seen.size:
                return FileAction.APPEND
        return self._conflict(path, FileAction.KEEP_BOTH)

    def _decide_write(self, path: bytes, change: PathEntry) -> FileAction | None:
        attempt, current, now = self._attempt, self._current[path], self._current_entry(path)
        is_overwrite = self._is_overwrite(path, change)
        if is_overwrite:
            self._overwritten.add(path)
        if path in self._sources or (now.kind is EntryKind.ABSENT and (is_overwrite or self._is_unchanged(path))):
            return FileAction.PUT
        if change.source == path and change.is_empty_file and now.kind is EntryKind.FILE and not now.size:
            return FileAction.SET_ATTRIBUTES  # a lock file must keep its inode
        is_newer_link = attempt.has_connected and change.kind is now.kind is EntryKind.LINK
        if self._is_shared_setting(path) or is_newer_link:
            return None if current.has_result else FileAction.PUT
        is_in_use = attempt.has_connected and (current.has_other_names or current.is_being_written)
        is_rewritten = change.kind is now.kind is EntryKind.FILE and change.source in (path, b"") and not change.same_as
        keeps_inode = is_rewritten and (path in attempt.locked or (is_in_use and change.source))
        if keeps_inode and attempt.is_finished and (self._is_unchanged(path) or not self._may_have_read(path)):
            return FileAction.REWRITE
        if self._is_unchanged(path):
            # Independent runs that write to one name would lose all results but the last, so both versions are kept.
            is_rival = is_overwrite and current.is_from_job and not self._follows_other_runs
            if path in attempt.replaceable or path in attempt.tool_state or (attempt.is_finished and not is_rival):
                # A commit replaces the inode. Other names and open descriptors would keep the old content.
                if current.has_other_names and change.source == path:
                    raise _InvalidError(DiscardReason.SPECIAL, f"modified {display_path(path)}, which has hard links")
                if current.is_being_written:
                    raise _InvalidError(
                        DiscardReason.SPECIAL, f"modified {display_path(path)}, which a program has open"
                    )
                return FileAction.PUT
        # Equal content settles a conflict only for an empty file: two runs that each add 1 to a count agree too.
        elif current.has_result and not now.size:
            return None
        elif not is_overwrite and attempt.can_repeat and (not attempt.has_connected or self._may_have_read(path)):
            return self._conflict(path, None)
        return None if current.has_result else FileAction.KEEP_BOTH

    def _may_have_read(self, path: bytes) -> bool:
        """A copy does not show how a run would have used a file that did not exist yet."""
        is_new_in_copy = self._attempt.observations is None and not self._was_file(path)
        if self._read is None or is_new_in_copy:
            return path not in self._attempt.overwritten
        return path in self._read

    def _is_shared_setting(self, path: bytes) -> bool:
        """Whether another run has written the same setting. The last version stays, as it would in a loop."""
        is_file = self._current_entry(path).kind is EntryKind.FILE
        return is_setting(path) and is_file and self._attempt.is_finished and self._current[path].is_from_job

    @cached_property
    def _follows_other_runs(self) -> bool:
        """True if it has updated what another run wrote. Then it comes later, and replaces that run's outputs."""
        data = self._attempt.changes.keys() - self._attempt.tool_state
        shared = (path for path in self._read or () if path in data and self._current[path].is_from_job)
        return any(not self._is_overwrite(path, self._attempt.changes[path]) for path in shared)

    def _is_overwrite(self, path: bytes, change: PathEntry) -> bool:
        """True if the run would have written the same, whatever the file had held."""
        attempt = self._attempt
        if self._is_unread(path):
            return True
        if path in attempt.earlier:
            return attempt.earlier[path] == change.content and (self._read is None or path in self._read_back)
        is_new = self._seen_entry(path).kind is EntryKind.ABSENT
        return path in attempt.overwritten and (is_new or self._read is None or path in self._read_back)

    def _conflict(self, path: bytes, otherwise: FileAction | None) -> FileAction | None:
        """Note a conflict, and return the action for an attempt that cannot be repeated."""
        if self._attempt.can_repeat:
            self._conflicts.append(path)
        return otherwise

    def _removes_content(self, path: bytes, action: FileAction) -> bool:
        is_data = self._current_entry(path).kind is EntryKind.FILE and path not in self._attempt.tool_state
        return is_data and action in (FileAction.DELETE, FileAction.PUT, FileAction.REWRITE, FileAction.MOVE)

    def _is_unread(self, path: bytes) -> bool:
        """True if the run had content at this path, and did not look at it."""
        return (
            self._read is not None
            and path not in self._read
            and self._was_file(path)
            and self._seen_entry(path).size > 0
        )

    def _was_file(self, path: bytes) -> bool:
        seen = self._seen_entry(path)
        return seen.kind is EntryKind.FILE or (seen.is_file and self._attempt.is_home)

    def _is_respelled(self, path: bytes) -> bool:
        """True if the path exists only as another spelling of one that the attempt removed."""
        other = self._attempt.changes.get(self._current[path].listed_as)
        is_removed = other is not None and other.kind is EntryKind.ABSENT
        return is_removed and self._attempt.can_repeat  # otherwise the deletion may be dropped

    def _seen_entry(self, path: bytes) -> PathEntry:
        return ABSENT_ENTRY if self._is_respelled(path) else self._attempt.seen.get(path, ABSENT_ENTRY)

    def _current_entry(self, path: bytes) -> PathEntry:
        return ABSENT_ENTRY if self._is_respelled(path) else self._current[path].entry

    def _is_unchanged(self, path: bytes) -> bool:
        seen, now = self._seen_entry(path), self._current_entry(path)
        kind = EntryKind.FILE if seen.is_file else seen.kind
        if kind is not now.kind or kind in (EntryKind.FOLDER, EntryKind.ABSENT):
            return kind is now.kind
        # Windows does not store the permission to execute.
        return (seen.size, seen.modified_ns, seen.mode & 0o666) == (now.size, now.modified_ns, now.mode & 0o666)
