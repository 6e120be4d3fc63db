"""Finds an installed program: named by the owner of the device, on the path, or in the usual folders of its system."""

import glob
import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM

Command = tuple[str, ...]
"""A program with its first arguments. The last part is its file, or its id with Flatpak."""

_FLATPAK: Final = ("/var/lib/flatpak/exports/bin", "~/.local/share/flatpak/exports/bin")
_STEAM: Final = {
    "linux": ("~/.local/share/Steam", "~/.steam/steam", "~/snap/steam/common/.local/share/Steam"),
    "darwin": ("~/Library/Application Support/Steam",),
    "win32": (r"%ProgramFiles(x86)%\Steam", r"%ProgramFiles%\Steam"),
}


class ProgramLocations(NamedTuple):
    """Where a program may be installed.

    Attributes:
        name: its command name.
        variable: environment variable listing custom installations, like PATH. If set, nothing else is searched;
            an empty value disables the program.
        folders: file patterns by `sys.platform`; `~` and `%VARIABLES%` are expanded.
        steam: the same, within Steam's games folder.
        flatpak: its Flatpak id.
    """

    name: str
    variable: str
    folders: Mapping[str, Sequence[str]] = {}
    steam: Mapping[str, str] = {}
    flatpak: str = ""


def installed_commands(places: ProgramLocations) -> list[Command]:
    """Commands for a program's installed versions, without duplicate files. Does not run them."""
    named = os.environ.get(places.variable)
    if named is not None:
        return [(each,) for each in named.split(os.pathsep) if each]
    found: dict[str, Command] = {}
    for file in _files(places):
        found.setdefault(os.path.realpath(file), (file,))
    for folder in _FLATPAK if places.flatpak else ():
        file = os.path.join(os.path.expanduser(folder), places.flatpak)
        if os.access(file, os.X_OK):
            # Its sandbox sees neither the folders of the user nor temporary ones by default.
            found[file] = (
                "flatpak",
                "run",
                "--die-with-parent",
                "--filesystem=host",
                "--filesystem=/tmp",
                places.flatpak,
            )
            break
    return list(found.values())


def command_of(name: str) -> Command | None:
    """The command for a program, if installed. A variable such as `MESHWIT_FFMPEG` overrides it."""
    variable = f"MESHWIT_{re.sub(r'[^A-Za-z0-9]', '_', name).upper()}"
    return next(iter(installed_commands(ProgramLocations(name, variable))), None)


def file_of(command: Command) -> Path:
    """The file whose change means another version of the program."""
    if command[0] != "flatpak":
        file = Path(command[-1])
        # SNAPS/bin/NAME is a link to snap itself, and SNAPS/NAME/current one to the installed revision.
        revision = file.parent.parent / file.name.partition(".")[0] / "current"
        return (revision if file.resolve().name == "snap" and revision.exists() else file).resolve()
    deployed = [Path(folder).expanduser().parents[1] / "app" / command[-1] / "current" for folder in _FLATPAK]
    return next((each.resolve() for each in deployed if each.exists()), deployed[0])


def is_wrapper(command: Command) -> bool:
    """True for a script, which stays the same when the program that it starts is replaced."""
    try:
        with file_of(command).open("rb") as file:
            return file.read(2) == b"#!" or command[-1].lower().endswith((".bat", ".cmd"))
    except OSError:
        return False


def _files(places: ProgramLocations) -> Iterator[str]:
    on_path = shutil.which(places.name)
    if on_path:
        yield on_path
    patterns = list(places.folders.get(SYSTEM.python_platform, ()))
    if SYSTEM.python_platform in places.steam:
        games = [os.path.join(each, "steamapps", "common") for each in _STEAM[SYSTEM.python_platform]]
        patterns += [os.path.join(each, places.steam[SYSTEM.python_platform]) for each in games]
    for pattern in patterns:
        for file in sorted(glob.glob(os.path.expanduser(os.path.expandvars(pattern)))):
            if os.path.isfile(file) and os.access(file, os.X_OK):
                yield file
