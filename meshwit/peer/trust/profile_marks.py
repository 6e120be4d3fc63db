"""Empty marker files for a profile whose key was refused or copied. Commands check them without importing
cryptography."""

from __future__ import annotations

from pathlib import Path
from typing import Final

REFUSED_FILE: Final = "refused"
COPIED_FILE: Final = "copied"


def is_marked(folder: Path) -> bool:
    """True if a member has refused the key of a profile, or another device was seen with it."""
    return any((folder / name).exists() for name in (REFUSED_FILE, COPIED_FILE))
