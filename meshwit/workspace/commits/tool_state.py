"""Decides which changes to tool state are applied. Core.

Where a change to data would discard its attempt, a change to tool state is left out, and the caller's version stays.
Files that belong together are left out together: a database and its journals, both ends of a move or a hard link, and a
folder and what is below it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Set

from meshwit.system.known_tools import DATABASE_JOURNALS
from meshwit.workspace.commits.validation import Attempt, CurrentPath
from meshwit.workspace.entries import ABSENT_ENTRY, Entries, EntryKind
from meshwit.workspace.path_kinds import PathKinds, is_setting, name_database
from meshwit.workspace.paths import is_bytecode, parents


def select_tool_state(changes: Entries, kinds: PathKinds) -> set[bytes]:
    """Return the paths of those changes that an attempt can do without."""
    state = set(filter(kinds.is_tool_state, changes))
    if not state:
        return state
    # A file that moves to or from data is data at both ends.
    partners = _find_partners(changes)
    state -= _spread({path for path in partners if not kinds.is_tool_state(path)}, partners)
    above_data = {parent for path in changes.keys() - state for parent in parents(path)}
    # On its first run, a tool also creates the folders above its own, such as `~/.config`.
    above_state = {parent for path in state for parent in parents(path) if is_setting(parent) and parent in changes}
    state.update(path for path in above_state - above_data if changes[path].kind is EntryKind.FOLDER)
    return state


def find_contested(
    attempt: Attempt, current: Mapping[bytes, CurrentPath], is_in_use: Callable[[bytes], bool]
) -> set[bytes]:
    """Return the changes to tool state that are left out.

    Args:
        is_in_use: tells whether a file is open for writing, or differs from what the attempt found, if it looked.
    """
    changes, state = attempt.changes, attempt.tool_state
    if not (attempt.is_finished and attempt.is_trusted):  # it may be half written, or meant to poison a tool
        return set(state)
    contested = {path for path in state if _is_contested(attempt, path, current, is_in_use)}
    contested.update(attempt.observations.omitted if attempt.observations else ())
    if not contested:
        return contested
    # If a path is left out, so are all paths to which it has an edge in this graph.
    links = _find_partners(changes)
    for path in {*state, *contested}:
        links[name_database(path)].add(path)
        links[path].add(name_database(path))
        if (parent := path.rpartition(b"/")[0]) in state:
            links[parent].add(path)
            if changes[parent].kind is not EntryKind.FOLDER:  # it cannot go while an entry stays
                links[path].add(parent)
    return _spread(contested, links) & set(state)


def _is_contested(
    attempt: Attempt, path: bytes, current: Mapping[bytes, CurrentPath], is_in_use: Callable[[bytes], bool]
) -> bool:
    change, seen, now = attempt.changes[path], attempt.seen.get(path, ABSENT_ENTRY), current[path]
    if is_bytecode(path) and not attempt.sees_all:  # it was compiled by another Python, for another path
        return True
    if any(
        parent not in attempt.changes and current[parent].entry.kind != EntryKind.FOLDER for parent in parents(path)
    ):
        return True
    if change.kind is now.entry.kind is EntryKind.FOLDER:
        return False
    # Appends are merged, so it does not matter who else has extended the file.
    if change.kind is EntryKind.APPENDED and now.entry.kind is EntryKind.FILE and path in attempt.append_only:
        return False
    if seen.version != now.entry.version or now.is_being_written or (now.has_other_names and change.source == path):
        return True
    return any(map(is_in_use, _list_database_files(path)))


def _list_database_files(path: bytes) -> Iterator[bytes]:
    yield (database := name_database(path))
    yield from (database + ending for ending in DATABASE_JOURNALS.entries)


def _find_partners(changes: Entries) -> defaultdict[bytes, set[bytes]]:
    """Return the other ends of each path's moves and hard links."""
    partners = defaultdict(set)
    for path, change in changes.items():
        for other in {change.source, change.same_as} - {b"", path}:
            partners[path].add(other)
            partners[other].add(path)
    return partners


def _spread(start: Set[bytes], links: Mapping[bytes, Set[bytes]]) -> set[bytes]:
    """Return the paths that can be reached from these."""
    reached, waiting = set(start), list(start)
    for path in waiting:
        new = links.get(path, set()) - reached
        reached |= new
        waiting += new
    return reached
