"""Recognizes programs that are installed as snaps.

No snap starts in a view, because its launcher needs privileges. A confined one cannot use a copy of the folder either,
because it has temporary folders of its own, and may not enter hidden folders.
"""

import os
import re
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from meshwit.system.mounting.device_paths import SNAP_LAUNCHER


class SnapProgram(NamedTuple):
    """A command that starts a snap."""

    name: str
    is_confined: bool


def has_snaps() -> bool:
    """Return whether snaps can be installed on this device."""
    return os.path.exists(SNAP_LAUNCHER)


def select_snaps(programs: Iterable[str], search_path: str | None) -> list[SnapProgram]:
    """Return the snaps among the programs with these names."""
    snaps = []
    for name in programs if has_snaps() else ():
        found = shutil.which(name, path=search_path)
        if found and os.path.islink(found) and os.path.samefile(found, SNAP_LAUNCHER):
            snaps.append(SnapProgram(name, _is_confined(Path(found))))
    return snaps


def _is_confined(link: Path) -> bool:
    """Aliases lead to `bin/SNAP` or `bin/SNAP.APP` in the folder of all snaps, which links to the launcher."""
    try:
        while (target := link.parent / link.readlink()).is_symlink():
            link = target
        snap = link.parent.parent / link.name.partition(".")[0]
        return not re.search(rb"(?m)^confinement:\W*classic", (snap / "current/meta/snap.yaml").read_bytes())
    except OSError:
        return True
