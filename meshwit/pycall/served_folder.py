"""A Python caller's folder, as its peer serves it to functions on the same owner's other devices.

A function's paths cannot be predicted, so its process asks for them as it goes: first for their state, then for the
contents that its device lacks. When the call returns, its changes are committed unless they conflict.
"""

import os
import shutil
import uuid
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.blob import BlobSource, size_text
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.portability.differing_tools import ANY_SYSTEM, CallerTools, LikeSystems
from meshwit.programs.run_paths import PathGatherer, RunPaths
from meshwit.pycall.folder_queries import Location
from meshwit.pycall.served_outside import ServedOutside
from meshwit.system import SYSTEM
from meshwit.workspace.commits.destination import AppliedAttempt, Destination
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.copies.layers import FOLDER_LOCK, LAYER_BYTES_MAX, NotPortableError
from meshwit.workspace.copies.snapshots import FolderSnapshot
from meshwit.workspace.entries import ABSENT_ENTRY, ContentPacker, Entries, EntryKind, StoredContent
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.listed_names import LISTED_FILES_MAX, ListedNames
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import check_inside, display_path, locate, status_of

if TYPE_CHECKING:
    from meshwit.workspace.ahead.call_changes import CallChanges

SENT_BYTES_MAX: Final = 2 * 10**9
"""The size limit of one access. A call that needs more runs where the data is."""
LISTED_BYTES_MAX: Final = 256 * 10**6
"""The size limit of the files in a folder that a call lists, which it may never read."""
_PLAIN_PATTERNS: Final = bytes.maketrans(b"*?", b"__")
"""Windows allows these characters in no name, but native libraries take paths that are patterns."""


class Describe(msgspec.Struct, frozen=True, tag=0, omit_defaults=True):
    """Asks for the entries, without the contents of files, that an access needs.

    Paths are those of `workspace.paths`.

    Attributes:
        paths: single paths.
        listed: folders with their children.
        named, patterns: as if a command named them: with the contents of folders, and with `NAME.*`.
        command: a shell command, which also gets the folder's small files.
        is_bulk: for long work, which is worth more data.
        lists_all: the device has no guards, so a command needs the names in all folders.
    """

    paths: list[bytes] = []
    listed: list[bytes] = []
    named: list[bytes] = []
    patterns: list[bytes] = []
    command: bytes = b""
    is_bulk: bool = False
    lists_all: bool = False


class Read(msgspec.Struct, frozen=True, tag=1):
    """Asks for the current state and contents of described files."""

    entries: Entries


class Commit(msgspec.Struct, frozen=True, tag=2):
    """Asks to apply the `entries` that a call changed; `seen` is what they and their folders were before."""

    entries: Entries
    seen: Entries
    process: int
    label: str | None = None
    """The label in the names of conflicting files, if the task cannot be repeated. With None, a conflict is refused."""
    has_connected: bool = False
    result: bytes = b""
    """See `RunningTask.encode_result`."""
    locked: frozenset[bytes] = frozenset()


class Spell(msgspec.Struct, frozen=True, tag=3):
    """Asks how the folder lists paths that a caller on this system may write in any letter case.

    Only a leader that has passed on `CallerContext.system` gets this query.
    """

    paths: list[bytes]
    system_name: str


type FolderQuery = Describe | Read | Commit | Spell


class FolderAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The entries, or why the call must run on the caller's device. The last fields are those of `CommandNeeds`."""

    entries: Entries = {}
    refusal: str = ""
    conflicts: list[str] = []
    program: str = ""
    append_only: list[bytes] = []
    locations: list[Location] = []
    """The result of a `Locate` query."""
    spellings: list[bytes] = []
    """The result of a `Spell` query."""
    orders: dict[bytes, list[bytes]] = {}
    """The names in each `listed` folder, in the order of the caller's disk."""
    like: LikeSystems = ANY_SYSTEM
    """Where the standard tools of a `command` behave as they do for the caller."""


def stored_contents(entries: Entries) -> list[tuple[str, int]]:
    """The hash and size of each blob that entries refer to."""
    return [
        (entry.content.hash, entry.content.size)
        for entry in entries.values()
        if isinstance(entry.content, StoredContent)
    ]


class ServedFolder:
    """Answers queries about one folder. Thread-safe, and blocking.

    Args:
        recorded: is given for a map whose folder was sent ahead.
        has_unrecorded: the job's calls on the caller's device are not in its journal.
    """

    def __init__(
        self,
        folder: Path,
        store: BlobSource,
        environment: Mapping[str, str],
        job: str = "",
        title: str = "",
        recorded: CallChanges | None = None,
        *,
        has_unrecorded: bool = False,
    ) -> None:
        self._recorded, self._stand_in = recorded, recorded.stand_in if recorded else None
        self._folder, self._store, self._environment = folder, store, environment
        self._destination = Destination(folder, store, job or uuid.uuid4().hex[:16], title)
        if has_unrecorded:
            self._destination.note_work_in_place()
        self._reader: FolderSnapshot | None = None
        self._outside = None if self._stand_in else ServedOutside(folder, environment)
        """None on a device that has only what was sent ahead."""
        self._names: ListedNames | None = None
        system = self._stand_in.traits.system if self._stand_in else SYSTEM.name
        self._tools = CallerTools(system, partial(shutil.which, path=environment.get("PATH")))

    def answer(self, query: FolderQuery, item: int | None = None) -> FolderAnswer:
        """Answer the query of an item's call. This never raises."""
        try:
            if isinstance(query, Describe):
                with FOLDER_LOCK:
                    return self._describe(query)
            if isinstance(query, Spell):
                return self._spell(query)
            return self._read(query) if isinstance(query, Read) else self._commit(query, item)
        except NotPortableError as reason:
            return FolderAnswer(refusal=display_path(os.fsencode(f"it {reason}")))
        except (OSError, ValueError) as reason:
            return FolderAnswer(refusal=display_path(os.fsencode(getattr(reason, "strerror", None) or str(reason))))

    def _describe(self, query: Describe) -> FolderAnswer:
        absent = {
            path
            for path in query.paths
            if self._is_mistaken(path) or (self._outside and self._outside.lacks_store(os.fsdecode(path)))
        }
        present = [path for path in query.paths if path not in absent]
        paths, listed, named = (self._check_paths(each) for each in (present, query.listed, query.named))
        patterns, entries = list(map(os.fsdecode, query.patterns)), dict.fromkeys(absent, ABSENT_ENTRY)
        if any({"..", ""} & set(each.removeprefix("/" if self._outside else "").split("/")) for each in patterns):
            raise NotPortableError("uses a pattern, which is not a relative path in the folder")
        needs = CommandNeeds(os.fsdecode(query.command), self._folder, self._environment)
        of_command, spelled = self._gather(needs), listed
        if self._outside is not None:
            if query.command:  # a program gets guards around its outside paths
                for path in named:
                    self._outside.check(path)
                of_command.paths, named = of_command.paths + named, []
            paths, listed, named, patterns = self._describe_outside(paths, listed, named, patterns, entries)
        has_outside = any(path.startswith("/") for path in (*of_command.paths, *of_command.patterns))
        snapshot = FolderSnapshot(
            self._folder,
            None,
            with_small_files=bool(query.command),
            audience=Audience.OWNER if query.lists_all or has_outside else Audience.OTHERS,
            unsent=self._stand_in.unsent if self._stand_in else None,
            lists_all=query.lists_all,
            variables=self._environment,
        )
        view = snapshot.view([*named, *of_command.paths], [*patterns, *of_command.patterns])
        names_inputs = view.layers[1:] or any(each.kind is EntryKind.FILE for each in view.files.values())
        if snapshot.unlisted and not (query.is_bulk or names_inputs):  # a missed file would go unnoticed
            raise NotPortableError("would see only a part of this large folder")
        entries = dict(view.entries) | entries
        appended = of_command.append_only
        if self._outside is not None:
            appended = self._describe_outside(appended, [], [], [], entries)[0]
        entries |= snapshot.entries([*paths, *appended], listed)
        entries = self._outside.withhold(entries) if self._outside else entries
        limit = LAYER_BYTES_MAX if query.is_bulk else LISTED_BYTES_MAX if spelled else SENT_BYTES_MAX
        if len(entries) > LISTED_FILES_MAX or sum(e.size for e in entries.values() if not e.is_file) > limit:
            raise NotPortableError(f"needs more than {size_text(limit)} or {LISTED_FILES_MAX:,} files")
        program = needs.program if shutil.which(needs.program, path=self._environment.get("PATH")) else ""
        orders = {os.fsencode(path): self._list_in_order(path) for path in spelled}
        append_only, like = list(map(os.fsencode, of_command.append_only)), self._tools.find_like(needs.calls)
        return FolderAnswer(entries, program=program, append_only=append_only, orders=orders, like=like)

    def _gather(self, needs: CommandNeeds) -> RunPaths:
        """The worker has made the absolute paths relative for which it has put stand-ins into the command."""
        if self._outside is not None:
            return PathGatherer(self._outside.classifier).gather(needs, may_respell=False)
        if needs.outside:
            raise NotPortableError(f"uses {needs.outside}, which is not a relative path in the folder")
        return RunPaths.of_plain(needs)

    def _describe_outside(
        self, paths: list[str], listed: list[str], named: list[str], patterns: list[str], found: Entries
    ) -> tuple[list[str], list[str], list[str], list[str]]:
        """Add what the fields of a query need outside the folder, and return what they need inside."""
        outside = self._outside
        assert outside is not None
        matches = [path for pattern in patterns if pattern.startswith("/") for path in outside.match(pattern)]
        # Native code names its pattern too, and may read the folders that match. Python lists what it needs of them.
        wanted = (paths, listed, [*named, *matches]) if named else ([*paths, *matches], listed, named)
        real = [[outside.resolve(path, found) for path in each] for each in wanted]
        paths, listed, named = ([path for path in each if not path.startswith("/")] for each in real)
        single, folders, trees = ([path for path in each if path.startswith("/")] for each in real)
        paths += outside.describe(single, folders, trees, found)
        return paths, listed, named, [pattern for pattern in patterns if not pattern.startswith("/")]

    def _list_in_order(self, folder: str) -> list[bytes]:
        try:
            sent = self._stand_in.list_in_order(os.fsencode(folder)) if self._stand_in else None
            names = os.listdir(os.fsencode(locate(self._folder, folder))) if sent is None else sent
        except OSError:
            return []
        return list(names)

    def _spell(self, query: Spell) -> FolderAnswer:
        self._names = self._names or ListedNames(self._folder, query.system_name, imitates=bool(self._stand_in))
        for path in query.paths:
            if not (self._outside and path.startswith(b"/")):
                check_inside(path.translate(_PLAIN_PATTERNS))
        return FolderAnswer(spellings=[os.fsencode(self._spell_path(os.fsdecode(path))) for path in query.paths])

    def _spell_path(self, path: str) -> str:
        assert self._names is not None
        if not path.startswith("/"):
            return self._names.spell(path)
        file = locate(self._folder, path)
        rest = "/".join(file.parts[1:])
        return path.removesuffix(rest) + self._names.spell(rest, Path(file.anchor)) if rest else path

    def _read(self, query: Read) -> FolderAnswer:
        self._reader = self._reader or FolderSnapshot(self._folder, self._store, with_small_files=False)
        paths, packer = self._check_paths(list(query.entries)), ContentPacker(self._store)
        found = self._reader.entries([path for path in paths if not path.startswith("/")], (), packer)
        for name in (path for path in paths if path.startswith("/")):
            assert self._outside is not None  # `_check_paths` has refused the path otherwise
            self._outside.check(name)
            status = status_of(locate(self._folder, name))
            found[os.fsencode(name)] = self._reader.describe_path(name, status, packer) if status else ABSENT_ENTRY
        found = self._outside.withhold(found) if self._outside else found
        for path in query.entries:
            if path not in found or found[path].kind not in (EntryKind.FILE, EntryKind.ABSENT):
                raise NotPortableError(f"found {display_path(path)} changing")
        return FolderAnswer({path: found[path] for path in query.entries})

    def _commit(self, query: Commit, item: int | None) -> FolderAnswer:
        for path in query.entries:
            if self._outside is not None:
                self._outside.check(os.fsdecode(path))
            else:
                check_inside(path)
        appended = {path for path, entry in query.entries.items() if entry.kind is EntryKind.APPENDED}
        attempt = Attempt(query.entries, query.seen, keeps_conflicts=query.label is not None, append_only=appended)
        kinds = PathKinds(os.fsencode(self._folder), changed=query.entries)
        attempt = attempt._replace(kinds=kinds, has_connected=query.has_connected, locked=query.locked)
        if isinstance(outcome := self._apply(attempt, query.label or "", item), Discard):
            if query.has_connected:  # nothing will write its files again
                self._apply(attempt.as_remains(), f"call-{item}", None)
            raise NotPortableError(outcome.detail)
        return FolderAnswer(conflicts=outcome.conflicts)

    def _apply(self, attempt: Attempt, label: str, item: int | None) -> AppliedAttempt | Discard:
        if self._recorded is None:
            return self._destination.apply(attempt, label)
        return self._recorded.apply(self._destination, attempt, label, item)

    def _check_paths(self, paths: list[bytes]) -> list[str]:
        for path in paths:
            if path != b"." and not (self._outside and path.startswith(b"/")):
                check_inside(path)
            if self._stand_in and self._stand_in.find_unsent(path):
                raise NotPortableError("was not sent ahead")
            if self._is_mistaken(path):
                raise NotPortableError("has a name that differs only in case from another")
        return list(map(os.fsdecode, paths))

    def _is_mistaken(self, path: bytes) -> bool:
        if self._stand_in is None or path == b".":
            return False
        check_inside(path)
        return self._stand_in.mistakes(path)
