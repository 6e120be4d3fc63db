"""Translates the absolute paths that a task has seen in a view into those of a stand-in, and back. Core."""

from msgspec.structs import replace

from meshwit.workspace.entries import Entries
from meshwit.workspace.observations import TaskObservations


def move_observations(observed: TaskObservations, root: bytes) -> TaskObservations:
    """Return the same observations below the root of a stand-in."""
    return replace(
        observed,
        paths={root + path: seen for path, seen in observed.paths.items()},
        listings={root + path: listing for path, listing in observed.listings.items()},
        shared_folders=[root + path for path in observed.shared_folders],
        opened_folders={root + path for path in observed.opened_folders},
        revised={root + path for path in observed.revised},
        omitted={root + path if path.startswith(b"/") else path: why for path, why in observed.omitted.items()},
    )


def move_changes(changes: Entries, old: bytes, new: bytes) -> Entries:
    """Return changes with one prefix of their paths replaced by another."""

    def move(path: bytes) -> bytes:
        return new + path.removeprefix(old) if path.startswith(old) else path

    return {
        move(path): replace(change, source=move(change.source), same_as=move(change.same_as))
        for path, change in changes.items()
    }
