"""Find the local Blender installations (programs and the `bpy` package), choose one for a scene, and call it.

Each worker process keeps one running with factory settings. A scene's scripts and drivers run only if the user
allows it.
"""

import atexit
import contextlib
import datetime
import importlib.util
import json
import os
import subprocess
import sys
import threading
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.extras import install_command
from meshwit.plugins.blender.blend_file import version_of
from meshwit.plugins.blender.colour_config import environment_for
from meshwit.plugins.blender.package_environment import find_environment
from meshwit.plugins.programs.locations import Command, ProgramLocations, installed_commands, is_wrapper
from meshwit.plugins.programs.open_program import OpenProgram, ProgramEndedError
from meshwit.plugins.programs.surveys import survey_program

_MAC: Final = "Blender*.app/Contents/MacOS/Blender"
PLACES: Final = ProgramLocations(
    "blender",
    "MESHWIT_BLENDER",
    folders={
        "linux": (
            "/snap/bin/blender",
            *(f"{each}/blender*/blender" for each in ("/opt", "/usr/local", "~", "~/Applications", "~/.local/share")),
        ),
        "darwin": (f"/Applications/{_MAC}", f"~/Applications/{_MAC}"),
        "win32": (r"%ProgramFiles%\Blender Foundation\Blender*\blender.exe",),
    },
    steam={"linux": "Blender/blender", "darwin": f"Blender/{_MAC}", "win32": r"Blender\blender.exe"},
    flatpak="org.blender.Blender",
)
_PACKAGE: Final = ("bpy",)
INSTALL: Final = f"install Blender (blender.org), or run {install_command('blender')} and then `meshwit up`"
_HOST: Final = Path(__file__).with_name("inside") / "host.py"
_OPTIONS: Final = ("--background", "--factory-startup", "--disable-autoexec", "--python-exit-code", "1", "--python")
_SURVEY: Final = "blender-1"
"""Cache key of the survey results; change it when `inside.survey` reports more."""
SURVEYED_VARIABLE: Final = "MESHWIT_BLENDER_SURVEYED"
"""The installations as JSON. A sandbox has no cache, and would otherwise survey them for every step."""
_SURVEY_S: Final = 120.0
_OUTPUT_BYTES_MAX: Final = 4 << 20
_LOOKING: Final = threading.Lock()
_DRIVER_FILES: Final = ("/etc/ld.so.cache", "/dev/dri")
"""These change on Linux when a graphics driver is installed or loaded."""


class Blender(NamedTuple):
    """A local Blender installation.

    Attributes:
        version: (5, 0, 1).
        features: its build features, among those in `inside.survey`.
    """

    version: tuple[int, ...]
    features: tuple[str, ...]
    command: Command

    @property
    def number(self) -> str:
        """The version as a string."""
        return ".".join(map(str, self.version))

    @property
    def is_package(self) -> bool:
        """True for `bpy`, which has no user interface."""
        return _is_package(self.command)

    @property
    def name(self) -> str:
        """The name shown in messages."""
        return f"Blender {self.number}"


def commands() -> list[Command]:
    """The commands of all Blenders here, and that of the `bpy` package, which owners name `bpy`. Starts nothing."""
    found = installed_commands(PLACES)
    programs = [each for each in found if each != _PACKAGE]
    is_allowed = _PACKAGE in found or PLACES.variable not in os.environ
    package = find_package() if is_allowed else None
    return programs if package is None else [*programs, package]


def find_package() -> Command | None:
    """The interpreter that has `bpy`, and the file of that module. Starts nothing."""
    if environment := find_environment():
        return environment.python, environment.module
    package = importlib.util.find_spec("bpy")  # the owner may have built it for this Python
    return None if package is None or package.origin is None else (sys.executable, package.origin)


def _is_package(command: Command) -> bool:
    return len(command) == 2  # a program has one part, and Flatpak more


def installed_blenders() -> list[Blender]:
    """The Blenders that work, the oldest first; of equal versions the program goes before the package."""
    with _LOOKING:
        return _blenders(os.environ.get(PLACES.variable))


@lru_cache(1)
def _blenders(_named: str | None) -> list[Blender]:
    if given := os.environ.get(SURVEYED_VARIABLE):
        return [Blender(*map(tuple, each)) for each in json.loads(given)]
    answers = survey_program(_SURVEY, commands(), _survey, _is_current)
    found = [
        Blender(tuple(map(int, said["version"].split("."))), tuple(said["features"]), command)
        for command, said in answers
    ]
    return sorted(found, key=lambda each: each.version)


def blender_capabilities(blenders: Sequence[Blender] | None = None) -> dict[str, bool | int | str] | None:
    """The newest version as `blender`, and each as `blender.4.2` with its features; None without any."""
    found: dict[str, bool | int | str] = {}
    for blender in installed_blenders() if blenders is None else blenders:
        name = "blender.{}.{}".format(*blender.version)
        found |= {
            "blender": blender.number,
            name: blender.number,
            **{f"{name}.{feature}": True for feature in blender.features},
        }
    return found or None


def blender_for(wanted: tuple[int, ...], blenders: Sequence[Blender], needs: Sequence[str] = ()) -> Blender | None:
    """The Blender of a version with some features, else the next newer one; None without any."""
    return next((each for each in blenders if each.version[:2] >= wanted and {*needs} <= {*each.features}), None)


def version_for(blend: Path) -> str:
    """The version with which this device opens a file: `4.2`; empty if it has none."""
    found = blender_for(version_of(blend), installed_blenders())
    return "" if found is None else "{}.{}".format(*found.version)


def call_blender(
    blend: Path | None,
    call: str,
    version: tuple[int, ...] | None = None,
    root: Path | None = None,
    needs: Sequence[str] = (),
    *,
    scripts: bool = False,
    **arguments: Any,
) -> Any:
    """Call a function in the Blender that suits a scene.

    Args:
        blend: the scene file, passed as first argument; None uses the oldest Blender, whose files most devices open.
        call: a function of `inside`, as `module.function`.
        version: minimum version; the file's if None.
        root: for a remote scene, the folder with all files it may use.
        needs: required features.
        scripts: run the scene's Python code.
        arguments: the call's arguments.

    Raises:
        ValueError: a problem with the scene, worded for the user.
        RuntimeError: Blender failed, or no installation can open the file.
    """
    blenders = installed_blenders()
    if not blenders:
        raise RuntimeError(f"there is no Blender on this device: {INSTALL}")
    if blend is None:
        return _OPEN.ask(blenders[0], None, [call, arguments, ""])
    wanted = version or version_of(blend)
    found = blender_for(wanted, blenders, needs)
    if found is None:
        least = " with ".join(filter(None, ["{}.{}".format(*wanted), " and ".join(needs)]))
        raise RuntimeError(f"{blenders[-1].name} is not suitable, {least} is needed")
    return _OPEN.ask(found, environment_for(root), [call, {"blend": str(blend), **arguments}, str(root or ""), scripts])


class _OpenBlender:
    """The Blender that this process has open."""

    def __init__(self) -> None:
        self._started: tuple[Blender, dict[str, str] | None] | None = None
        self._program: OpenProgram | None = None

    def ask(self, blender: Blender, environment: dict[str, str] | None, question: list[Any]) -> Any:
        """Run a request (function, arguments and root) and return its value."""
        environment = dict(os.environ) if environment is None else environment  # it differs from job to job
        try:
            if self._program is None or self._started != (blender, environment):
                self.close()
                self._program = OpenProgram(host_command(blender.command), blender.name, environment)
                self._started = blender, environment
                self._check_version(blender, _value(self._program.ask(["survey.survey", {}, ""]))["version"])
            return _value(self._program.ask(question))
        except ProgramEndedError as reason:
            self.close()
            raise RuntimeError(str(reason)) from None

    def _check_version(self, expected: Blender, version: str) -> None:
        """Correct the survey if the started program has another version. Raises RuntimeError unless it is a patch."""
        if version == expected.number:
            return
        with _LOOKING:
            survey_program(_SURVEY, [expected.command], _survey, lambda _, said: said["version"] == version)
            _blenders.cache_clear()
        if version.split(".")[:2] != expected.number.split(".")[:2]:
            self.close()
            raise RuntimeError(f"{expected.name} was replaced by {version}: restart the peer or the command")

    def read_output(self) -> str:
        """What Blender has printed for the latest request."""
        return self._program.read_output(_OUTPUT_BYTES_MAX).decode(errors="replace") if self._program else ""

    def close(self) -> None:
        """Stop Blender."""
        if self._program is not None:
            self._program.close()
            self._program = None


_OPEN: Final = _OpenBlender()
read_blender_output: Final = _OPEN.read_output
close_blender: Final = _OPEN.close
"""Stops this process's Blender; the next request starts a new one."""
atexit.register(close_blender)


def host_command(command: Command, script: Path = _HOST) -> list[str]:
    """The command that runs a request-serving script in Blender."""
    if not _is_package(command):
        return [*command, *_OPTIONS, str(script)]
    if command[0] == sys.executable:
        return [sys.executable, str(script)]
    return [command[0], "-E", str(script)]  # PYTHONPATH names packages for another version of Python


def _survey(command: Command) -> Any:
    program = OpenProgram(host_command(command), " ".join(command))
    try:
        said = _value(program.ask(["survey.survey", {}, ""], _SURVEY_S))
        with contextlib.suppress(RuntimeError):  # where OpenGL does not work it may end the program
            _, kind = _value(program.ask(["engines.probe", {}, ""], _SURVEY_S))
            said["features"] += ["workbench"] if kind == "SOFTWARE" else ["workbench", "eevee"]
        return said | {"drivers": _driver_stamp()}
    finally:
        program.close()


def _is_current(command: Command, said: Any) -> bool:
    """False if a stored survey may be outdated although the file of the command is unchanged."""
    if "eevee" not in said["features"] and said.get("drivers") != _driver_stamp():
        return False
    if not is_wrapper(command):
        return True
    try:
        done = subprocess.run([*command, "--version"], stdin=subprocess.DEVNULL, capture_output=True, timeout=_SURVEY_S)
    except subprocess.TimeoutExpired:
        return False
    return said["version"].encode() in done.stdout.split()


def _driver_stamp() -> list[int]:
    """A value that changes with the graphics drivers, and once a day for changes that no file shows."""
    times = [os.stat(each).st_mtime_ns for each in _DRIVER_FILES if os.path.exists(each)]
    return [datetime.date.today().toordinal(), *times]


def _value(answer: Any) -> Any:
    kind, value = answer
    if kind == "wrong":
        raise ValueError(value)
    if kind == "failed":
        raise RuntimeError(value)
    return value
