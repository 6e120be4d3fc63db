"""Finds the peers that share this cache, whether they are running or not, since pruning must spare what they need."""

import contextlib
import hashlib
import os
from pathlib import Path

from meshwit.files.atomic_write import write_private
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes


def register_profile(profile: Path) -> None:
    """Make a profile known to processes that use another home. Raises OSError."""
    path = os.fsencode(profile.resolve())
    write_private(_index_folder() / hashlib.sha256(path).hexdigest()[:16], path)


def find_profiles(home: Path | None = None) -> set[Path]:
    """Return the registered profiles, and those in the user's homes and in `home`, which may be unregistered."""
    homes = [*find_homes(), *([home] if home else [])]
    found = [path for folder in homes for pattern in ("peers/*", "machines/*/peers/*") for path in folder.glob(pattern)]
    for entry in _index_folder().glob("[!.]*"):
        with contextlib.suppress(OSError):
            if (profile := Path(os.fsdecode(entry.read_bytes()))).exists():
                found.append(profile)
            else:
                entry.unlink()
    return {path.resolve() for path in found}


def _index_folder() -> Path:
    return SYSTEM.cache_folder() / "profiles"
