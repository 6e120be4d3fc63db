"""Decides what a device settles for when it cannot build all that the Python of a command has."""

from collections.abc import Awaitable, Callable, Set

import msgspec

from meshwit.environments.descriptions import NOT_BUILT, THIS_PYTHON, BuildError, CallerPython, NoInterpreterError
from meshwit.environments.store import EnvironmentLease

Build = Callable[[CallerPython, Set[str]], Awaitable[EnvironmentLease | None]]


async def build_for_command(
    caller: CallerPython, modules: Set[str], build: Build, report: Callable[[str], None]
) -> EnvironmentLease | None:
    """Build with the caller's versions of these modules; None if the device's own Python must do. Raises BuildError."""
    assert caller.command is not None
    try:
        try:
            return await _build_most(caller, modules, build)
        except NoInterpreterError as reason:
            if caller.command.names_version or caller.version == THIS_PYTHON:
                raise
            report(f"{reason}; using Python {THIS_PYTHON}")
            return await _build_most(msgspec.structs.replace(caller, version=THIS_PYTHON), modules, build)
    except BuildError as reason:
        if caller.imported or modules - {NOT_BUILT} or isinstance(reason, NoInterpreterError):
            raise
        return None  # a script without packages also runs on a device without uv


async def _build_most(caller: CallerPython, modules: Set[str], build: Build) -> EnvironmentLease | None:
    """A script may import a package only on some systems, or only for some inputs."""
    try:
        return await build(caller, {*modules, *caller.imported})
    except BuildError as reason:
        if modules >= set(caller.imported) or isinstance(reason, NoInterpreterError):
            raise
    return await build(caller, modules)
