"""Finds the inputs that a job names outside its folder. Only a standby with a file view can use them."""

import glob
import itertools
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from meshwit.blob import size_text
from meshwit.system import known_tools
from meshwit.workspace.ahead.manifest import OTHER_ENTRIES_MAX, FolderManifest
from meshwit.workspace.ahead.stand_in import is_system_path
from meshwit.workspace.entries import EntryKind
from meshwit.workspace.path_kinds import is_mere_place
from meshwit.workspace.paths import display_path, is_within, locate, parents


class OutsideInputs(NamedTuple):
    """The real paths to send, and why some inputs are not among them. `unsent` is empty if all are."""

    paths: list[bytes]
    unsent: str


def matches_outside_input(patterns: Iterable[str], folder: Path) -> bool:
    """Whether any of some patterns leads to an input outside the folder, be it through a link."""
    real = os.fsencode(os.path.realpath(folder))
    native = (str(locate(folder, pattern)) if pattern.startswith("/") else pattern for pattern in patterns)
    matches = (match for pattern in native for match in glob.iglob(pattern, root_dir=folder))
    found = (os.fsencode(os.path.realpath(folder / match)) for match in matches)
    return any(_may_be_input(path, real) and not path.startswith(os.path.join(real, b"")) for path in found)


def find_outside_inputs(manifest: FolderManifest, room: int) -> OutsideInputs:
    """Choose the inputs that fit into `room` bytes. A folder goes whole or not at all, since a part protects no job."""
    paths: dict[bytes, None] = {}
    unsent, total = "", 0
    for named, is_literal in _match_named(manifest):
        if _is_of_kernel(named):
            # Every device has `/dev/null` and the link `/dev/stdout`, but not this one's `/dev/shm/table`.
            if os.path.isfile(named) and not os.path.islink(named):
                unsent = unsent or f"only this device has {display_path(named)}"
            continue
        real = os.path.realpath(named)
        if real.startswith(manifest.folder + b"/"):
            continue
        # The listing of each folder on the way includes the links that lead to the input.
        paths |= dict.fromkeys(map(os.path.realpath, parents(named)))
        # A fragment such as the `/*` in a script's `folder + "/*"` matches folders that the job never uses.
        if not _may_be_input(real, manifest.folder) or (os.path.isdir(real) and not is_literal):
            paths[real] = None
            continue
        tree = list(itertools.islice(_walk(real), OTHER_ENTRIES_MAX + 1))
        size = sum(os.path.getsize(path) for path in set(tree) if path not in paths and os.path.isfile(path))
        if len(tree) > OTHER_ENTRIES_MAX:
            unsent = unsent or f"{display_path(named)} has more than {OTHER_ENTRIES_MAX:,} entries"
        elif total + size > room:
            unsent = unsent or f"only {size_text(room)} can be sent ahead, without {display_path(named)}"
        else:
            paths |= dict.fromkeys(tree)
            total += size
        if os.path.isdir(real):  # runs can at least write new files there
            paths[real] = None
    return OutsideInputs(list(paths), unsent)


def _match_named(manifest: FolderManifest) -> Iterator[tuple[bytes, bool]]:
    """Yield each named path that may lead out of the folder, and whether it is named without a wildcard."""
    for pattern in manifest.named:
        known = manifest.entries.get(pattern)
        if b"\0" in pattern or (known is not None and known.kind is not EntryKind.LINK):
            continue
        absolute = os.path.join(glob.escape(manifest.folder), pattern)
        # What does not exist yet may be an output, which needs the folders above it.
        for path in glob.glob(absolute) or [os.path.join(manifest.folder, pattern)]:
            yield path, glob.escape(path) == absolute


def _walk(top: bytes) -> Iterator[bytes]:
    """Yield a path and all below it, with the targets of links. Hidden files may hold secrets, so they stay."""
    yield top
    for parent, folders, files in os.walk(top):
        folders[:] = [name for name in folders if not name.startswith(b".")]
        visible = (name for name in (*folders, *files) if not name.startswith(b"."))
        yield from (os.path.realpath(os.path.join(parent, name)) for name in visible)


def _is_of_kernel(path: bytes) -> bool:
    return is_within(path, *known_tools.KERNEL_INTERFACES.entries)


def _may_be_input(path: bytes, folder: bytes) -> bool:
    """Whether a real path can be an input of a job in this folder."""
    if _is_of_kernel(path) or is_mere_place(Path(os.fsdecode(path)), Path(os.fsdecode(folder))):
        return False
    return not is_system_path(path) if os.path.isdir(path) else os.path.isfile(path)
