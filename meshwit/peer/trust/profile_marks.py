"""Empty marker files for a profile with a problem that jobs report. Commands check them without importing
cryptography."""

from pathlib import Path
from typing import Final

REFUSED_FILE: Final = "refused"
COPIED_FILE: Final = "copied"
UNREACHABLE_FILE: Final = "unreachable"
OTHER_PROTOCOL_FILE: Final = "other-protocol"


def is_marked(folder: Path) -> bool:
    """True if a profile's key was refused or copied, or its peer cannot work with a running member."""
    return any((folder / name).exists() for name in (REFUSED_FILE, COPIED_FILE, UNREACHABLE_FILE, OTHER_PROTOCOL_FILE))


LAST_ADMIN_FILE: Final = "last-admin"
"""Present if the other members would have no admin without this peer."""
