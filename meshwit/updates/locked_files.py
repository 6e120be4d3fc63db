"""Lets an installer replace files that this process is running from.

Windows refuses to delete a loaded library or a running program, but lets it be renamed. So each is moved aside, and an
unused copy takes its place.
"""

import ctypes.util
import shutil
import sysconfig
import tempfile
from pathlib import Path
from typing import Final

ASIDE_FOLDER: Final = ".meshwit-replaced"


def unlock_installation() -> None:
    """Free the loaded libraries of all packages, and meshwit's commands. Raises OSError."""
    packages = Path(__file__).resolve().parents[2]
    loaded = {Path(name).resolve() for name in ctypes.util.dllist() if name}
    libraries = [path for path in loaded if path.is_relative_to(packages)]
    commands = Path(sysconfig.get_path("scripts")).glob("meshwit*.exe")
    aside = packages / ASIDE_FOLDER
    shutil.rmtree(aside, ignore_errors=True)  # those of earlier updates, unless they are still in use
    aside.mkdir(exist_ok=True)
    for path in (*libraries, *commands):
        folder = Path(tempfile.mkdtemp(dir=aside))
        copy = shutil.copy2(path, folder / "copy")
        path.rename(folder / "used")
        Path(copy).rename(path)
