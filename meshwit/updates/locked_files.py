"""Lets an installer work while this process is running from its files, which Windows refuses to delete.

A loaded library can be renamed, so it is moved aside, and an unused copy takes its place. A running `meshwit.exe`
cannot even be renamed. It is the same for all versions, so it is hidden from the installer.
"""

import ctypes.util
import shutil
import sysconfig
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

_PACKAGES: Final = Path(__file__).resolve().parents[2]
_ASIDE: Final = _PACKAGES / ".meshwit-replaced"
_ENTRY_POINTS: Final = "entry_points.txt"


def unlock_libraries() -> None:
    """Free the loaded libraries of all packages. Raises OSError."""
    loaded = {Path(name).resolve() for name in ctypes.util.dllist() if name}
    shutil.rmtree(_ASIDE, ignore_errors=True)  # those of earlier updates, unless they are still in use
    _ASIDE.mkdir(exist_ok=True)
    for path in loaded:
        if path.is_relative_to(_PACKAGES):
            folder = Path(tempfile.mkdtemp(dir=_ASIDE))
            copy = shutil.copy2(path, folder / "copy")
            path.rename(folder / "used")
            Path(copy).rename(path)


@contextmanager
def keep_commands(wheel: Path) -> Iterator[Path]:
    """Yield a copy of a wheel whose installation leaves the existing commands alone. Raises OSError."""
    commands = [path.name for path in Path(sysconfig.get_path("scripts")).glob("meshwit*.exe")]
    (copy := wheel.parent / "without-commands" / wheel.name).parent.mkdir(exist_ok=True)
    entry_points = _copy_without(commands, wheel, copy)
    recorded = []
    for folder in _PACKAGES.glob("meshwit-*.dist-info"):  # an installer removes what either of its files names
        lines = (folder / "RECORD").read_bytes().splitlines(keepends=True)
        recorded = [line for line in lines if any(name.encode() in line for name in commands)]
        (folder / "RECORD").write_bytes(b"".join(line for line in lines if line not in recorded))
        (folder / _ENTRY_POINTS).write_bytes(_drop_commands(commands, entry_points))
    try:
        yield copy
    finally:
        for folder in _PACKAGES.glob("meshwit-*.dist-info"):
            (folder / _ENTRY_POINTS).write_bytes(entry_points)
            with (folder / "RECORD").open("ab") as file:
                file.writelines(recorded)


def _copy_without(commands: list[str], wheel: Path, copy: Path) -> bytes:
    """Returns the wheel's complete entry points."""
    entry_points = b""
    try:
        with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(copy, "w") as target:
            for name in source.namelist():
                data = source.read(name)
                if name.endswith(f".dist-info/{_ENTRY_POINTS}"):
                    entry_points = data
                    data = _drop_commands(commands, data)
                target.writestr(name, data)
    except zipfile.BadZipFile as error:
        raise OSError(f"{wheel} is damaged: {error}") from error
    return entry_points


def _drop_commands(commands: list[str], entry_points: bytes) -> bytes:
    declarations = tuple(f"{Path(name).stem} =".encode() for name in commands)
    return b"".join(line for line in entry_points.splitlines(keepends=True) if not line.startswith(declarations))
