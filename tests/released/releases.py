"""What each release of meshwit has left for later versions to open. Each has a folder here, named by its commit:

    home.tar.gz      the homes of three devices; see `stored_home.py`
    jobs.tar.gz      unfinished jobs; see `stored_jobs.py`
    pickles.xz       public objects, as users save them; see `pickles.py`
    *.whl            its code, if it stores data that cannot be moved; see `test_upgraded_device.py`
    python_api.txt   the Python names that its manual shows, as `python_api.py` prints them
    commands.txt     the same for `commands.py`

Only the latest release has the last two.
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
SURFACES: Final = ("python_api", "commands")
HOME: Final = "home.tar.gz"
JOBS: Final = "jobs.tar.gz"
PICKLES: Final = "pickles.xz"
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
    return [Release(each.parent) for each in sorted(FOLDER.glob(f"*/{HOME}"))]


def latest_release() -> Release:
    """The release whose surfaces today's code must offer."""
    (surface,) = FOLDER.glob(f"*/{SURFACES[0]}.txt")
    return Release(surface.parent)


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


def run_pickles(code: Path, action: str, folder: Path, *files: Path) -> None:
    """Run `pickles.py` with the meshwit in `code`. It keeps its own files in `folder`."""
    variables = os.environ | environment(code, folder) | {"MESHWIT_HOME": str(folder / "home")}
    command = [sys.executable, str(FOLDER / "pickles.py"), action, *map(str, files)]
    subprocess.run(command, env=variables, cwd=folder, timeout=LIMIT_S, check=True)
