"""Runs the interpreter of a job: in turns of the leader or, once the script holds long values, apart from it. Core.

A script that sorts a million rows would hold up all other jobs and peers. Its shell runs it on a thread instead;
answers that come meanwhile wait until it is back.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from meshwit.lang.control import Failure
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState
from meshwit.lang.runtime.wishes import Path, Request
from meshwit.long_lists import PART_ITEMS
from meshwit.peer.leader.long_values import LONG_PARTS, is_long

TURNS_APART: Final = 20
"""Turns of the interpreter that follow each other apart from the leader: some 20 to 400 ms."""


class ScriptRunner:
    """To be asked by the leader, except for `run_apart`.

    Args:
        arguments: of the job.

    Attributes:
        may_leave: the shell can run it apart.
    """

    def __init__(self, interpreter: Interpreter, arguments: Sequence[Any]) -> None:
        self.may_leave = True
        self._interpreter = interpreter
        self._has_long = is_long(arguments) or len(interpreter.job.results) > PART_ITEMS
        self._is_away = False
        self._since = 0
        self._requests: list[Request] | None = None
        self._answers: list[tuple[Path, Any, Failure | None]] = []

    @property
    def ready(self) -> bool:
        """True if `advance` has something to do."""
        return not self._is_away and (self._requests is not None or self._interpreter.ready)

    @property
    def out_of_breath(self) -> bool:
        """True if the script has only yielded to others."""
        return not self._is_away and self._interpreter.out_of_breath

    @property
    def is_over(self) -> bool:
        """True if the script has ended."""
        return not self._is_away and self._interpreter.state is not InterpreterState.RUNNING

    def answer(self, path: Path, value: Any, failure: Failure | None) -> None:
        """Answer a wish of the script."""
        self._has_long = self._has_long or is_long([value])
        if self._is_away:
            self._answers.append((path, value, failure))
        else:
            self._interpreter.answer(path, value, failure)

    def advance(self, answers: int) -> tuple[int, list[Request]] | None:
        """Go on: returns the requests of the script, and how many of the recorded `answers` it knew when it made them.
        None if it is to run apart: then `run_apart` and `came_back` follow."""
        if self._requests is not None:
            requests, self._requests = self._requests, None
            return self._since, requests
        if self.may_leave and (self._has_long or self._interpreter.largest_made >= LONG_PARTS):
            self._is_away, self._since = True, answers
            return None
        return answers, self._interpreter.advance()

    def run_apart(self) -> list[Request]:
        """Run the script on, on any thread."""
        requests = self._interpreter.advance()
        for _ in range(TURNS_APART):
            if requests or not self._interpreter.ready:
                break
            requests = self._interpreter.advance()
        if self._interpreter.state is not InterpreterState.RUNNING:
            self._interpreter.variables()  # it keeps them for those that ask at the end
        return requests

    def came_back(self, requests: list[Request]) -> None:
        """Take the requests that `run_apart` returned."""
        self._is_away, self._requests = False, requests
        answers, self._answers = self._answers, []
        for path, value, failure in answers:
            self.answer(path, value, failure)
