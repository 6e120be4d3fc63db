"""Holds back what cannot be undone until the job's voters have confirmed its leader. Shell for `winning_side`."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.effects import Effect
from meshwit.peer.replication.leadership import Leadership
from meshwit.peer.replication.log_recorder import LogRecorder

type OnPassed = Callable[[bool], None]
"""Called with False if the job has lost its leader here first."""


@dataclass(slots=True)
class _Waiting:
    """What waits for one job.

    Attributes:
        confirming: calls with the number of records and the question that the voters must confirm.
        next_round: calls that came while a question was open. They share the next one.
        is_asking: a question is open.
    """

    term: Term
    confirming: deque[tuple[int, int, OnPassed]] = field(default_factory=deque)
    next_round: list[OnPassed] = field(default_factory=list)
    is_asking: bool = False


class VoterGate:
    """Calls back once the voters of a job that is led here have its records. Create it on the running loop."""

    def __init__(self, core: Leadership, recorder: LogRecorder, perform: Callable[[Sequence[Effect]], None]) -> None:
        self._core = core
        self._recorder = recorder
        self._perform = perform
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[str, _Waiting] = {}
        self._is_check_due = False

    def __len__(self) -> int:
        return len(self._waiting)

    def after_round_trip(self, job: str, on_passed: OnPassed) -> None:
        """Wait for all records so far, and for the voters to say after this call that they follow this leader."""
        self._find(job).next_round.append(on_passed)
        self.changed()

    def after_records(self, job: str, count: int, on_passed: OnPassed) -> None:
        """Wait only until the electorate is settled, and its voters have `count` records."""
        self._find(job).confirming.append((count, 0, on_passed))
        self.changed()

    def changed(self) -> None:
        """The core has handled an event. Callbacks run later, since more of its effects may be due first."""
        if self._waiting and not self._is_check_due:
            self._is_check_due = True
            self._loop.call_soon(self._check)

    def close(self) -> None:
        """Refuse all that waits."""
        for job in list(self._waiting):
            self._refuse(job)

    def _find(self, job: str) -> _Waiting:
        term = self._core.jobs[job].term
        if job in self._waiting and self._waiting[job].term != term:
            self._refuse(job)
        return self._waiting.setdefault(job, _Waiting(term))

    def _check(self) -> None:
        self._is_check_due = False
        for job, waiting in list(self._waiting.items()):
            if self._waiting.get(job) is waiting:
                self._advance(job, waiting)

    def _advance(self, job: str, waiting: _Waiting) -> None:
        if self._core.leading_term(job) != waiting.term:
            self._refuse(job)
            return
        while waiting.confirming and self._core.is_confirmed(job, *waiting.confirming[0][:2]):
            _, question, on_passed = waiting.confirming.popleft()
            waiting.is_asking &= not question
            on_passed(True)
        if waiting.next_round and not waiting.is_asking and job in self._recorder.logs:
            self._recorder.flush(job)
            count = self._recorder.logs[job].writer.count
            question, effects = self._core.confirm(job)
            waiting.confirming += [(count, question, each) for each in waiting.next_round]
            waiting.next_round, waiting.is_asking = [], True
            self._perform(effects)
        if not (waiting.confirming or waiting.next_round):
            self._waiting.pop(job, None)

    def _refuse(self, job: str) -> None:
        waiting = self._waiting.pop(job)
        for on_passed in (*(each for _, _, each in waiting.confirming), *waiting.next_round):
            on_passed(False)
