"""Decides when the calls of a step move to an environment that matches their caller's. Shell.

Calls start in the peer's environment, or in the one that their caller last needed. When one fails for a package (see
`pycall.worker.package_watch`), the step gives up its slots until an environment with that package is ready, and its
leader repeats the call. Each module gets one such chance. A build continues after its step, for the next one.
"""

import asyncio
from collections.abc import Callable, Coroutine, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from meshwit.environments.caller import package_folders, stamp_of
from meshwit.environments.descriptions import NOT_BUILT, THIS_PYTHON, BuiltPython, CallerPython
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.worker.hosted_step import HostedStep

if TYPE_CHECKING:
    from meshwit.environments.store import EnvironmentLease

CALLERS_MAX: Final = 64


class EnvironmentSource(Protocol):
    """Provides environments."""

    def lease(self, key: str) -> EnvironmentLease | None:
        """An environment by the name of its folder, if it still exists."""

    async def build(
        self, leader: PeerId, caller: CallerPython, modules: Set[str], report: Callable[[str], None]
    ) -> EnvironmentLease | None:
        """An environment with the caller's versions of these modules; None for the peer's. Raises BuildError."""


@dataclass(slots=True)
class _Caller:
    """The latest environment for all programs with the same packages, and the modules that it was built for."""

    key: str = ""
    modules: frozenset[str] = frozenset()
    is_checked: bool = False
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass(slots=True)
class _Step:
    hosted: HostedStep
    python: CallerPython
    caller: _Caller
    move: Callable[[Path], None]
    wanted: set[str]
    on_built: Callable[[BuiltPython], None] | None = None
    tried: frozenset[str] = frozenset()
    outdated_batches: set[int] = field(default_factory=set)
    leases: list[EnvironmentLease] = field(default_factory=list)


def needs_other_python(caller: CallerPython, *, is_local: bool) -> bool:
    """True if this interpreter cannot run the calls. Local ones import the caller's own extension modules."""
    return caller.version != THIS_PYTHON and (caller.sends_bytecode or is_local)


class StepEnvironments:
    """The environments of a worker's steps.

    Args:
        announce: redistributes the slots, and shows a line, unless it is empty, to a step's caller.
        refuse: ends a step with a reason.

    Attributes:
        source: set by a peer that builds environments.
    """

    def __init__(
        self,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        announce: Callable[[HostedStep, str], None],
        refuse: Callable[[int, str], None],
    ) -> None:
        self.source: Callable[[], EnvironmentSource] | None = None
        self._spawn, self._announce, self._refuse = spawn, announce, refuse
        self._steps: dict[int, _Step] = {}
        self._callers: dict[object, _Caller] = {}

    def open(self, hosted: HostedStep, python: CallerPython, move: Callable[[Path], None], *, is_local: bool) -> None:
        """Follow a step of this device's owner; `move` sends its later batches to an environment."""
        if self.source is None:
            return
        caller = self._find_caller(hosted, python)
        step = self._steps[hosted.number] = _Step(hosted, python, caller, move, set(python.declared.modules))
        if caller.key and (lease := self.source().lease(caller.key)):
            self._use(step, lease)
        elif needs_other_python(python, is_local=is_local) or (
            python.declared.is_subprocess and (caller.key or not caller.is_checked)
        ):
            self._suspend(step)

    def open_command(self, hosted: HostedStep, python: CallerPython, on_built: Callable[[BuiltPython], None]) -> None:
        """Follow a step whose commands start this Python. It gets no slots before `on_built` has been called."""
        wanted = {NOT_BUILT, *python.declared.modules}
        caller = self._find_caller(hosted, python, python.command and python.command.names_version)
        step = self._steps[hosted.number] = _Step(hosted, python, caller, lambda _: None, wanted, on_built)
        if caller.key and self.source and (lease := self.source().lease(caller.key)):
            self._use(step, lease)
        else:
            self._suspend(step)

    def _find_caller(self, hosted: HostedStep, python: CallerPython, kind: object = None) -> _Caller:
        packages = python.version, python.folders, python.stamp, python.declared
        key = hosted.leader, packages, kind, stamp_of(package_folders())
        caller = self._callers[key] = self._callers.pop(key, _Caller())
        if len(self._callers) > CALLERS_MAX:
            del self._callers[next(iter(self._callers))]
        return caller

    def close(self, number: int | None = None) -> None:
        """Forget a step, or all."""
        for step_number in list(self._steps) if number is None else [number]:
            for lease in self._steps.pop(step_number).leases if step_number in self._steps else ():
                lease.close()

    def screened(self, number: int, batch: int, failures: dict[int, TaskFailure]) -> dict[int, TaskFailure]:
        """Mark the failures that another environment may prevent, and start building it."""
        if not failures or (step := self._steps.get(number)) is None:
            return failures
        tried = frozenset() if batch in step.outdated_batches else step.tried
        curable = {item: each for item, each in failures.items() if not tried.issuperset(each.modules)}
        step.wanted.update(*(each.modules for each in curable.values()))
        if not (step.wanted <= step.tried or step.hosted.awaits_environment):
            self._suspend(step)
            self._announce(step.hosted, "")  # before the leader hears of the failures
        return failures | {
            item: msgspec.structs.replace(failure, awaits_environment=True) for item, failure in curable.items()
        }

    def _suspend(self, step: _Step) -> None:
        step.hosted.awaits_environment = True
        self._spawn(self._build(step))

    async def _build(self, step: _Step) -> None:
        assert self.source is not None
        hosted, caller = step.hosted, step.caller
        self._announce(hosted, "waiting for the environment that is being built" if caller.lock.locked() else "")
        is_first = not caller.lock.locked()
        async with caller.lock:
            if not is_first and hosted.number not in self._steps:
                return
            modules = caller.modules | step.wanted
            try:
                lease = await self.source().build(
                    hosted.leader, step.python, modules, lambda text: self._announce(hosted, text)
                )
            except Exception as reason:  # whatever it is, the step must not wait for ever
                self._refuse(hosted.number, f"cannot build the environment: {one_line(str(reason), 300)}")
                return
            caller.key, caller.modules, caller.is_checked = lease.folder.name if lease else "", modules, True
        if hosted.number in self._steps:
            self._use(step, lease)
            self._announce(hosted, "")
        elif lease:
            lease.close()

    def _use(self, step: _Step, lease: EnvironmentLease | None) -> None:
        step.tried, step.hosted.awaits_environment = step.caller.modules, False
        if step.on_built:
            step.outdated_batches.update(step.hosted.running)
            step.on_built(BuiltPython(step.python, str(lease.folder) if lease else "", step.tried))
        if lease:
            step.leases.append(lease)
            step.outdated_batches.update(step.hosted.running)
            step.move(lease.folder)
