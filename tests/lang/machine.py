"""Drives the interpreter alone: a test completes its commands in any order, or from a recording."""

import random
import uuid
from typing import Any, NamedTuple

from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.control import Failure
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits
from meshwit.lang.runtime.commands import (
    CallCommand,
    ItemFailure,
    Path,
    ScriptCommand,
    SleepCommand,
    StepCommand,
    Tracing,
    Withdrawal,
)
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState
from meshwit.lang.runtime.task_packing import pack
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.plugins import Controller, Int, String, activity
from meshwit.plugins.collections import Collections
from meshwit.plugins.grid import Grid
from meshwit.plugins.mathematics import Random
from meshwit.plugins.registry import Registry
from meshwit.plugins.special import Parallel, Special, Transform
from meshwit.plugins.variables import Variables


class Work(Controller):
    """Activities whose calls are wishes."""

    @activity
    def Add(self, a: Int, b: Int) -> Int:
        """The sum, kept small."""
        return (a + b) % 97

    @activity
    def Half(self, a: Int) -> Int:
        """Half of an even number; an odd one fails."""
        if a % 2:
            raise ValueError(f"{a} is odd")
        return a // 2

    @activity(local=True, effect=True)
    def Store(self, path: String) -> None:
        """Stands for an activity that writes a file."""


REGISTRY = Registry([Variables(), Special(), Parallel(), Transform(), Collections(), Random(), Grid(), Work()])
OFFER = REGISTRY.offer


class Outcome(NamedTuple):
    """The outcome of a job."""

    state: str
    variables: dict[str, Any]
    returned: list[Any]
    message: str | None


class Answer(NamedTuple):
    """The answer to a wish."""

    value: Any
    failure: Failure | None = None


def compiled(text: str) -> CompiledScript:
    """The script, compiled against the language and `Work`."""
    return compile_script(text, OFFER)


def main(body: str) -> CompiledScript:
    """A script of one job with this body."""
    return compiled(f"Job:Main() {{ {body} }}")


def answer(command: ScriptCommand) -> Answer:
    """The answer that a peer would give; it depends only on the wish."""
    try:
        if isinstance(command, SleepCommand):
            return Answer(None)
        if isinstance(command, StepCommand):
            task = load_task(pack(command.task), command.captured, OFFER, OFFER.implementation)
            return Answer([task(item) for item in command.items])
        if command.call.activity.name == "NewGuid":
            return Answer(uuid.uuid5(uuid.NAMESPACE_OID, str(command.path)))
        function = OFFER.implementation(command.call.activity.name, command.call.form)
        return Answer(function(*command.arguments))
    except ValueError as reason:
        return Answer(None, Failure(str(reason), command.span))


class Machine:
    """A job with its unanswered wishes.

    Attributes:
        pending: unanswered wishes by path, in the order of asking.
        paths: of all wishes ever asked for.
        withdrawn: paths of withdrawn wishes.
        answered: paths in the order of their answers.
        traced: texts in order.
    """

    def __init__(
        self,
        program: CompiledScript,
        *arguments: Any,
        known: dict[Path, Answer] | None = None,
        limits: JobLimits = DEFAULT_LIMITS,
    ) -> None:
        self.interpreter = Interpreter(program, next(iter(program.jobs)), arguments, limits=limits)
        self.known = known or {}
        self.pending: dict[Path, ScriptCommand] = {}
        self.paths: set[Path] = set()
        self.withdrawn: set[Path] = set()
        self.answered: list[Path] = []
        self.recorded: dict[Path, Answer] = {}
        self.traced: list[str] = []
        self.item_failures: list[tuple[int | None, bool]] = []
        self.turns = 0
        self.settle()

    @property
    def running(self) -> bool:
        return self.interpreter.state is InterpreterState.RUNNING

    def settle(self) -> None:
        """Runs until everything waits for an unknown answer."""
        while self.interpreter.ready:
            self.turns += 1
            self.interpreter.check()
            for request in self.interpreter.advance():
                match request:
                    case Tracing():
                        self.traced.append(request.text)
                    case ItemFailure():
                        self.item_failures.append((request.failure.item, request.retried))
                    case Diagnostic():
                        pass
                    case Withdrawal():
                        del self.pending[request.path]
                        self.withdrawn.add(request.path)
                    case _:
                        assert request.path not in self.paths, "a path is asked for once"
                        self.paths.add(request.path)
                        self.pending[request.path] = request
            self.interpreter.check()
            for path in [path for path in self.pending if path in self.known]:
                self._resume(path, self.known[path])
        assert set(self.pending) == set(self.interpreter.waiting())

    def answer(self, path: Path) -> None:
        """Answers one wish and continues."""
        self._resume(path, answer(self.pending[path]))
        self.settle()

    def answer_call(self, activity: str, *arguments: Any) -> None:
        """Answers the wish for this call."""
        self.answer(
            next(
                command.path
                for command in self.calls()
                if (_name(command), *command.arguments) == (activity, *arguments)
            )
        )

    def calls(self) -> list[CallCommand]:
        """The calls that wait for an answer."""
        return [command for command in self.pending.values() if isinstance(command, CallCommand)]

    def pending_calls(self) -> list[tuple[Any, ...]]:
        """The waiting calls as (activity, arguments...)."""
        return [(_name(command), *command.arguments) for command in self.calls()]

    def run(self, order: random.Random | None = None) -> Outcome:
        """Answers everything, in the order of asking or in a random order."""
        while self.running:
            waiting = list(self.pending)
            assert waiting, "the job waits for nothing"
            self.answer(order.choice(waiting) if order is not None else waiting[0])
        return self.ending()

    def ending(self) -> Outcome:
        """The outcome of the job."""
        it = self.interpreter
        message = it.failure.message if it.failure is not None else None
        return Outcome(it.state.value, it.variables(), list(it.returned), message)

    def _resume(self, path: Path, given: Answer) -> None:
        del self.pending[path]
        self.answered.append(path)
        self.recorded[path] = given
        if given.failure is not None:
            self.interpreter.fail(path, given.failure)
        else:
            self.interpreter.resolve(path, given.value)


def _name(command: CallCommand) -> str:
    return command.call.activity.name
