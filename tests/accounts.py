"""The accounts under which end-to-end tests run meshwit: ordinary users, with default folders.

If pytest runs as root, each command starts through `become_user.py`. Otherwise it runs as the current user, and only
`HOME` differs.
"""

import dataclasses
import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
FIRST_USER = 61_001
SECOND_GROUP = 100
"""Debian adds every user to this group, `users`."""

COPIES = {"MESHWIT_FILE_VIEW": "off"}
"""The override for tests of copies, which all systems but Linux use."""
FEW_PACKAGES = {"MESHWIT_PACKAGE_LIMIT": "100MB"}
"""Every account has this, because each detached job would otherwise send a gigabyte of the tests' own packages."""
NO_RECALL = {"MESHWIT_FILE_VIEW_RECALL": "off"}
"""Turns placement off. Few modules may do so; the others use a requirement or `tests.gates`."""

with_copies = pytest.mark.parametrize("overrides", [COPIES], ids=["copies"])
with_view_and_copies = pytest.mark.parametrize("overrides", [{}, COPIES], ids=["view", "copies"])

temporary_folders: list[Path] = []
"""The parent of every `tmp_path`. It is empty outside pytest, as in benchmarks, whose devices keep the current user."""


@dataclasses.dataclass
class Account:
    """A user, and what that user sees of this machine.

    Attributes:
        user: the user and group id, or None for those of this process.
        groups: the other groups of the user.
        shared: folders in which the test and the user both own every file, through an id-mapped mount.
        hidden: folders that appear empty.
        disabled: programs that cannot be run.
        has_fuse: whether the user may open `/dev/fuse`.
        disks: folders that become small disks, with their sizes.
        replaced: files, each with the one that takes its place.
    """

    user: int | None = None
    groups: list[int] = dataclasses.field(default_factory=lambda: [SECOND_GROUP])
    shared: list[Path] = dataclasses.field(default_factory=list)
    hidden: list[Path | str] = dataclasses.field(default_factory=list)
    disabled: list[str] = dataclasses.field(default_factory=list)
    has_fuse: bool = True
    disks: dict[str, str] = dataclasses.field(default_factory=dict)
    replaced: dict[str, str] = dataclasses.field(default_factory=dict)

    def wrap(self, command: list[str], blender: str = "") -> list[str]:
        """Return a command line that runs this one under the account.

        Blender is disabled unless the device has one, because each new device would start it to ask for its version.
        """
        if self.user is None:
            return command
        settings = dataclasses.asdict(self) | {"readable": python_folders()}
        if not blender and (program := shutil.which("blender")):
            settings["disabled"].append(program)
        script = Path(__file__).with_name("become_user.py")
        return [sys.executable, "-IS", str(script), json.dumps(settings, default=str), *command]

    def environment(self, home: Path, blender: str = "") -> dict[str, str]:
        """Return the variables of a login with this home folder."""
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("MESHWIT_", "XDG_"))}
        variables |= {"HOME": str(home), "PYTHONPATH": str(ROOT), **FEW_PACKAGES}
        if sys.platform == "win32":
            variables["WIN_PD_OVERRIDE_LOCAL_APPDATA"] = str(home)
        if self.user is not None:
            variables |= dict.fromkeys(("USER", "LOGNAME"), f"user{self.user}")
        if blender or self.user is None:  # only root can disable the program
            variables["MESHWIT_BLENDER"] = blender
        return variables


def ordinary_account(folder: Path, number: int = 0) -> Account:
    """Return an account that shares this folder and every `tmp_path` with the test."""
    if not temporary_folders or find_obstacle():
        return Account()
    is_temporary = any(map(folder.is_relative_to, temporary_folders))
    return Account(FIRST_USER + number, shared=[*temporary_folders, *([] if is_temporary else [folder])])


def pin_default_folders(home: Path) -> dict[str, str]:
    """Return variables that keep meshwit's folders in this home, for a test that points `HOME` to generated files."""
    folders = {"XDG_CONFIG_HOME": ".config", "XDG_CACHE_HOME": ".cache", "XDG_STATE_HOME": ".local/state"}
    return {name: str(home / folder) for name, folder in folders.items()}


def python_folders() -> list[str]:
    """Return the folders that this Python and meshwit need."""
    return sorted({sys.prefix, sys.base_prefix, str(Path(sys.executable).resolve().parents[1]), str(ROOT)})


@functools.cache
def find_obstacle() -> str:
    """Return why this process cannot start commands as other users, or an empty string if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "other accounts need root on Linux"
    with tempfile.TemporaryDirectory() as folder:
        command = Account(FIRST_USER, shared=[Path(folder)]).wrap(["/bin/true"])
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return f"other accounts need id-mapped mounts: {done.stderr}" if done.returncode else ""
