"""Released versions of meshwit, as the tests run them beside the code of today.

Each release has a folder here, named by its commit:

    *.whl            the released code
    python_api.txt   what `python_api.py` printed for it
    commands.txt     the same of `commands.py`
    messages.txt     the same of `messages.py`
    home.tar.gz      homes of three devices that it made, see `stored_home.py`
"""

import os
import subprocess
import sys
import zipfile
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

FOLDER: Final = Path(__file__).parent
TODAY: Final = FOLDER.parents[1]
"""Where the code of today is, for `PYTHONPATH`."""
SURFACES: Final = ("python_api", "commands", "messages")
HOME: Final = "home.tar.gz"
LIMIT_S: Final = 120


class Release(NamedTuple):
    """One release."""

    folder: Path

    @property
    def name(self) -> str:
        """Its commit."""
        return self.folder.name

    def surface(self, name: str) -> str:
        """What the script of that name printed for it."""
        return (self.folder / f"{name}.txt").read_text(encoding="utf-8")

    def unpack(self, folder: Path) -> Path:
        """Put the released code into a new folder, for `PYTHONPATH`."""
        (wheel,) = self.folder.glob("*.whl")
        with zipfile.ZipFile(wheel) as packed:
            packed.extractall(folder)
        return folder


def releases() -> list[Release]:
    """All releases, by name."""
    return [Release(each.parent) for each in sorted(FOLDER.glob("*/python_api.txt"))]


def environment(code: Path, *more: Path) -> dict[str, str]:
    """Variables for a process that runs the meshwit in a folder, whatever is installed and wherever it is started."""
    return {"PYTHONPATH": os.pathsep.join(map(str, (code, *more))), "PYTHONSAFEPATH": "1"}


@cache
def surface_of(code: Path, name: str) -> str:
    """What the script of that name prints for the meshwit in a folder."""
    script = FOLDER / f"{name}.py"
    done = subprocess.run(
        [sys.executable, str(script)],
        env={**os.environ, **environment(code)},
        capture_output=True,
        text=True,
        encoding="utf-8",
        timeout=LIMIT_S,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"{script.name} failed for {code}:\n{done.stderr}")
    return done.stdout
