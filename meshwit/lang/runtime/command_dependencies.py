"""Replay a script over recorded results, starting nothing, to find dependencies between commands.

Result order does not affect what a job computes, so a command issued while some results are withheld does not depend
on them.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failed, Failure
from meshwit.lang.runtime.commands import CallCommand, ItemFailure, Path, Request, StepCommand
from meshwit.lang.runtime.frames import BranchGroup, Strand
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState


class Trail(NamedTuple):
    """A failure and the commands before it: those in its branches or, outside branches, those from the last Grid
    step on."""

    failure: Failure
    commands: list[Path]


class Retracer(Interpreter):
    """An interpreter whose commands complete immediately or never. Each branch runs as far as its results allow.

    Attributes:
        skipped: the items it ran itself and skipped, by number.
        is_stopped: set by another thread to end the requests.
    """

    def __init__(self, script: ir.CompiledScript, job: str, arguments: Sequence[Any]) -> None:
        super().__init__(script, job, arguments)
        self.skipped: list[tuple[int, Trail]] = []
        self.is_stopped = False
        self._commands: dict[Strand, list[Path]] = {}
        self._uncaught: dict[Strand | None, list[Trail]] = {}
        self._failing: list[tuple[Strand, Failed]] = []
        self._groups: set[BranchGroup] = set()

    def requests(self) -> Iterator[Request]:
        """Yield the script's requests; the caller may `answer` each command before taking the next."""
        while self.state is InterpreterState.RUNNING and (self.ready or self._start_more() or self._end_failing()):
            if self.is_stopped:
                return
            yield from self.advance()

    @property
    def uncaught(self) -> list[Trail]:
        """The failure that ended the job, and those of the branches beside it."""
        return [trail for trails in self._uncaught.values() for trail in trails]

    def _start_more(self) -> bool:
        """Keep permanently blocked branches from holding back later ones."""
        for group in [each for each in self._groups if each.started < each.limit]:
            self._limits = msgspec.structs.replace(self._limits, branches=2 * len(group.strands))
            self._start_branches(group)
        return self.ready

    def _end_failing(self) -> bool:
        """A branch that fails stops the later ones, so it ends when they can go no further."""
        failing, self._failing = self._failing, []
        for strand, error in failing:
            super()._on_strand_end(strand, None, error)
        return bool(failing)

    def _resume(self, strand: Strand, value: Any, error: BaseException | None) -> None:
        before = len(self._requests)
        super()._resume(strand, value, error)
        for request in self._requests[before:]:
            if isinstance(request, ItemFailure) and not request.retried:
                self.skipped += [(request.path[-1], each) for each in self._trails(strand, request.failure)]
            elif isinstance(request, CallCommand | StepCommand):
                self._uncaught.pop(strand, None)
                if strand.branch is None and isinstance(request, StepCommand):
                    self._commands.pop(strand, None)
                self._commands.setdefault(strand, []).append(request.path)
        if not strand.stack:
            self._commands.pop(strand, None)
            self._uncaught.pop(strand, None)

    def _trails(self, strand: Strand, failure: Failure) -> list[Trail]:
        commands, inner = self._commands.get(strand, []), self._uncaught.pop(strand, [])
        if strand.branch is None:
            return inner or [Trail(failure, commands)]
        return [Trail(each.failure, commands + each.commands) for each in inner] or [Trail(failure, commands)]

    def _on_strand_end(self, strand: Strand, value: Any, error: BaseException | None) -> None:
        if isinstance(error, Failed):
            outer = strand.branch.group.strand if strand.branch is not None else None
            self._uncaught.setdefault(outer, []).extend(self._trails(strand, error.failure))
            self._failing.append((strand, error))
        else:
            super()._on_strand_end(strand, value, error)

    def _fork(self, strand: Strand, group: BranchGroup) -> None:
        self._uncaught.pop(strand, None)
        self._groups.add(group)
        super()._fork(strand, group)

    def _join(self, group: BranchGroup) -> None:
        self._groups.discard(group)
        super()._join(group)
