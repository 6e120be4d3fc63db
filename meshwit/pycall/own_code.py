"""Tells a program's own code from Python itself and from installed packages."""

from __future__ import annotations

import os
import sysconfig
from pathlib import Path
from typing import Final

_INSTALLED: Final = tuple(
    {os.path.join(sysconfig.get_path(name), "") for name in ("stdlib", "platstdlib", "purelib", "platlib")}
)
_PACKAGES: Final = ("site-packages", "dist-packages")


def is_own_file(file: str) -> bool:
    """True if a file belongs neither to Python nor to an installed package."""
    return not file.startswith(_INSTALLED) and not any(part in _PACKAGES for part in Path(file).parts)
