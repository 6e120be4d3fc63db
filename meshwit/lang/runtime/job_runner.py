"""Runs whole jobs in a worker process, one after the other, see `runtime.job_tasks`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.lang.check.checker import compile_script
from meshwit.lang.control import Failed
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.fault_messages import exception_message, type_name
from meshwit.lang.limits import JobLimits
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.frames import Push, job_frame
from meshwit.lang.runtime.meter import Meter
from meshwit.lang.runtime.statement_compiler import StatementCompiler
from meshwit.lang.runtime.wishes import CallCommand, LimitExceeded, failed_at

_LIMITS: Final = JobLimits(steps=1_000_000_000, steps_per_turn=sys.maxsize)
"""A worker process has nothing else to yield to. An infinite loop still fails after a few minutes."""


class JobRunner:
    """Runs one job of a script for many items."""

    def __init__(
        self,
        text: str,
        job: str,
        offer: Offer,
        function_of: Callable[[str, int], Callable[..., Any]],
        say: Callable[[str], object] = len,
    ) -> None:
        """Compile the job. `function_of` returns the callable for an activity's form; `say` receives warnings."""
        self._program = compile_script(text, offer)
        self._job = job
        self._function_of = function_of
        self._meter = Meter(_LIMITS)
        self._compiler = StatementCompiler(self._program, offer, self._meter, self._notify)
        self._say = say

    def _notify(self, found: Diagnostic) -> None:
        self._say(f"line {self._program.line_of(found.span)}: {found.message}: {found.help}")

    def run(self, values: Sequence[Any], place: int = 0) -> Any:
        """The value that the job returns for these arguments; random numbers follow from `place`. Raises Failed."""
        self._meter.start_again()
        frame = job_frame(self._program.jobs[self._job], list(values), (place,), None, 0)
        running = [self._compiler.run_job(self._job, frame)]
        value: Any = None
        error: Failed | None = None
        while running:
            try:
                asked = running[-1].send(value) if error is None else running[-1].throw(error)
            except StopIteration as stop:
                running.pop()
                value, error = stop.value, None
                continue
            except Failed as reason:
                running.pop()
                error = reason
                continue
            except LimitExceeded as reason:
                raise Failed(reason.failure) from None
            value = error = None
            match asked:
                case CallCommand():
                    value, error = self._call_activity(asked)
                case Push(generator=generator):
                    running.append(generator)
        if error is not None:
            raise error
        return value

    def _call_activity(self, command: CallCommand) -> tuple[Any, Failed | None]:
        """An activity's result, or its failure worded as a leader would."""
        activity = command.call.activity.name
        try:
            return self._function_of(activity, command.call.form)(*command.arguments), None
        except Exception as reason:
            message = exception_message(type_name(reason), str(reason))
            return None, failed_at(command.span, message, activity).with_traceback(reason.__traceback__)
