"""Valid records of a job: which of them count for the present leader, and which others it can still use. Core.

Theory of operation. Records are a grow-only set, keyed by log and number. Copies merge by union, so the result depends
on the records held here, never on the order in which they came. The log of the highest term is the **head**. A leader
begins with the records of other logs that it has (`StartRecord.basis`), and answers the script from the **lineage** of
its log: the parent, which is the log of the highest term in the basis, the parent's parent, and so on, each up to the
count that its child names. These records are the **view**. A successor that runs the script over the view meets the
same wishes, which are the calls, waits and steps that the script asks for.

Records outside the view come from an old leader that went on alone, or from a dead one that wrote more than its
successor had. They may rest on other answers. A record is **consistent** if its wish was made before the two logs
parted: a wish follows from the answers before it, so it is the same as long as all of those are in the view. The
present leader may write consistent records into its own log, and so into the view; the rest is computed again. Bodies
of records are not held here, only what these questions need.

Invalid records of other peers do no harm: a basis counts only for logs of lower epochs, so there are no cycles, and a
count above the number of records held is cut to that number.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from typing import Final, TypeAlias

from meshwit.ids import PeerId
from meshwit.peer.protocol.replication import LogId, Term, Versions
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    EndRecord,
    IntentRecord,
    PauseRecord,
    ResultsRecord,
    SleepRecord,
    StartRecord,
    StepEndRecord,
)

RecordRange: TypeAlias = tuple[LogId, int, int]
"""Log, number of the first record, and number after the last one."""
_NEVER: Final = -1


class _Log:
    """One log, reduced to the times of its wishes and the places of its answers.

    Attributes:
        basis: records of other logs that its leader began with, without invalid entries.
        since: for each record, the count of answers in the log when its wish was made; -1 if it belongs to no wish.
        answers: numbers of the records that are answers, ascending.
        ended: true if the log has the job's outcome.
        paused: number of its last pause; -1 if there is none, or it was ended.
    """

    __slots__ = ("answers", "basis", "ended", "paused", "since", "term")

    def __init__(self, term: Term, basis: Versions) -> None:
        self.term = term
        self.basis = basis
        self.since: list[int] = []
        self.answers: list[int] = []
        self.ended = False
        self.paused = _NEVER

    def answered(self, stop: int) -> int:
        """Count of answers among the records before `stop`."""
        return bisect_left(self.answers, stop)

    def append(self, body: Body) -> None:
        match body:
            case AnswerRecord(since=since) | ResultsRecord(since=since) | StepEndRecord(since=since):
                pass
            case IntentRecord(since=since) | SleepRecord(since=since):
                pass
            case _:
                since = _NEVER
        self.since.append(since if 0 <= since <= len(self.answers) else _NEVER)
        self.ended |= isinstance(body, EndRecord)
        if isinstance(body, PauseRecord):
            self.paused = len(self.since) - 1 if body.paused else _NEVER
        if isinstance(body, AnswerRecord | StepEndRecord):
            self.answers.append(len(self.since) - 1)

    def extend(self, other: _Log) -> None:
        have = len(self.since)
        if len(other.since) > have:
            self.paused = other.paused
        self.answers += other.answers[other.answered(have) :]
        self.since += other.since[have:]
        self.ended |= other.ended


class History:
    """Records of one job that are held here, by log; see the module.

    Attributes:
        head: the log of the highest term; None while there is no log.
    """

    def __init__(self) -> None:
        self.head: LogId | None = None
        self._logs: dict[LogId, _Log] = {}
        self._lineage: list[LogId] | None = None
        self._before_parting: dict[LogId, bool] = {}

    def add(self, log: LogId, number: int, body: Body) -> bool:
        """Add a record; False if it is there already. Raises ValueError if it does not continue its log, or if the log
        does not begin with its only `StartRecord`."""
        count = self.count(log)
        if 0 <= number < count:
            return False
        if number != count:
            raise ValueError(f"record {number} does not continue a log of {count}")
        if isinstance(body, StartRecord) != (number == 0):
            raise ValueError("a log begins with its only StartRecord")
        if isinstance(body, StartRecord):
            self._begin(log, Term(log[0], body.rank, log[1]), _valid_basis(log, body))
        self._logs[log].append(body)
        self._before_parting.clear()
        return True

    def merge(self, other: History) -> None:
        """Add all records of another copy."""
        for log, theirs in other._logs.items():
            if log not in self._logs:
                self._begin(log, theirs.term, theirs.basis)
            self._logs[log].extend(theirs)
        self._before_parting.clear()

    @property
    def versions(self) -> Versions:
        """Count of records held of each log."""
        return {log: len(held.since) for log, held in self._logs.items()}

    @property
    def ended(self) -> bool:
        """True if the log of the highest term has the job's outcome; outcomes in other logs are overruled."""
        return self.head is not None and self._logs[self.head].ended

    def ended_logs(self) -> list[LogId]:
        """Logs that have an outcome, also overruled ones."""
        return [log for log, held in self._logs.items() if held.ended]

    def paused_at(self) -> frozenset[PeerId]:
        """Leaders whose latest log ends in a pause that later leaders did not know of."""
        cuts, latest = dict(self.lineage()), {log[1]: log for log in sorted(self._logs)}
        return frozenset(leader for leader, log in latest.items() if self._logs[log].paused >= cuts.get(log, 0))

    def count(self, log: LogId) -> int:
        """Count of records held of a log."""
        held = self._logs.get(log)
        return 0 if held is None else len(held.since)

    def answers(self, log: LogId) -> int:
        """Count of answers in a log: the `since` of a wish that its leader makes now."""
        held = self._logs.get(log)
        return 0 if held is None else len(held.answers)

    def term(self, log: LogId) -> Term:
        """Term of a log. Raises KeyError if nothing of the log is held."""
        return self._logs[log].term

    def missing(self, theirs: Versions) -> list[RecordRange]:
        """Records held here that a peer with `theirs` lacks, the oldest logs first."""
        stretches = [(log, max(0, theirs.get(log, 0)), count) for log, count in sorted(self.versions.items())]
        return [(log, first, stop) for log, first, stop in stretches if first < stop]

    # --- the view ----------------------------------------------------------------------------------------------------

    def lineage(self) -> list[tuple[LogId, int]]:
        """Logs of the view, the oldest first, each with its count of records in the view.

        Where a leader began with more records than are held here, its parent is cut to those held, and the lineage
        begins with the first log whose parent is not held at all. Answers are missing then: their wishes are made
        again, and may get other answers than those that later records rest on. `lacking` lists the missing records.
        """
        return [(log, min(named, self.count(log))) for log, named in self._named_counts()]

    def view(self) -> Iterator[RecordRange]:
        """Records of the view, in their order."""
        for log, cut in self.lineage():
            yield log, 0, cut

    def lacking(self) -> list[RecordRange]:
        """Records that leaders of the lineage had and that are missing here, the oldest first."""
        named = self._named_counts()
        first = self._parent(named[0][0]) if named else None
        counts = [*([first] if first is not None else []), *named]
        return [(log, self.count(log), count) for log, count in counts if self.count(log) < count]

    def basis_for(self, leader: PeerId) -> Versions:
        """Records that `leader` leads on from. All logs of higher terms than its own latest one are left out if it had
        gone on alone and got as far as the view did: its answers may be of files, and these have changed."""
        own = max((log for log in self._logs if log[1] == leader), key=self.term, default=None)
        if own is None:
            return self.versions
        mine, viewed = self._answer_counts(own), self._answer_counts(self.head)
        alone = sum(max(0, count - viewed.get(log, 0)) for log, count in mine.items())
        later = sum(max(0, count - mine.get(log, 0)) for log, count in viewed.items())
        if not alone or alone < later:
            return self.versions
        return {log: count for log, count in self.versions.items() if not self.term(own) < self.term(log)}

    # --- consistent records outside the view -------------------------------------------------------------------------

    def consistent(self, log: LogId, number: int) -> bool:
        """True if a record that is held belongs to a wish that the lineage makes too; see the module.

        Records that belong to no wish (`StartRecord`, `DecisionRecord`, `PauseRecord`, `EndRecord`) are never
        consistent: the present leader decides about them anew.
        """
        return self._fits(log, number, dict(self.lineage()))

    def limits(self) -> dict[LogId, int]:
        """Highest `since` of each log up to which its wishes are wishes of the lineage too; -1 if none are. Results
        that were never recorded count as well if their wish is within the limit."""
        cuts = dict(self.lineage())
        found: dict[LogId, int] = {}
        for log, held in self._logs.items():
            if log in cuts:
                found[log] = held.answered(cuts[log])
            else:
                found[log] = 0 if self._begun_before_parting(log, cuts) else -1
        return found

    def extras(self) -> list[tuple[LogId, int]]:
        """Consistent records outside the view, in the order of their logs."""
        cuts = dict(self.lineage())
        return [
            (log, number)
            for log in sorted(self._logs)
            for number in range(cuts.get(log, 0), self.count(log))
            if self._fits(log, number, cuts)
        ]

    # --- inside ------------------------------------------------------------------------------------------------------

    def _begin(self, log: LogId, term: Term, basis: Versions) -> None:
        self._logs[log] = _Log(term, basis)
        if self.head is None or self._logs[self.head].term < term:
            self.head = log
        self._lineage = None

    def _parent(self, log: LogId) -> tuple[LogId, int] | None:
        """Log of the highest term in the basis, held or not, with the count that the basis names.

        The rank of a log that is not held is unknown and counts as the highest of its epoch: another parent could
        bring in records that the leader never had.
        """
        basis = self._logs[log].basis
        if not basis:
            return None
        parent = max(basis, key=self._order)
        return parent, basis[parent]

    def _order(self, log: LogId) -> tuple[int, float, str]:
        held = self._logs.get(log)
        return log[0], float("inf") if held is None else held.term.rank, log[1]

    def _named_counts(self) -> list[tuple[LogId, int]]:
        """Lineage with the counts that the children name."""
        if self._lineage is None:
            self._lineage = self._lineage_of(self.head)
        return self._with_counts(self._lineage)

    def _lineage_of(self, log: LogId | None) -> list[LogId]:
        """A log after its ancestors that are held."""
        lineage = [] if log is None else [log]
        while lineage and (parent := self._parent(lineage[-1])) is not None and parent[0] in self._logs:
            lineage.append(parent[0])
        return lineage[::-1]

    def _with_counts(self, lineage: list[LogId]) -> list[tuple[LogId, int]]:
        named = [(log, self._logs[child].basis[log]) for log, child in pairwise(lineage)]
        return named + [(log, self.count(log)) for log in lineage[-1:]]

    def _answer_counts(self, last: LogId | None) -> Versions:
        """Answers that the leader of a log goes by, for each log of its lineage."""
        return {log: self._logs[log].answered(count) for log, count in self._with_counts(self._lineage_of(last))}

    def _fits(self, log: LogId, number: int, cuts: Versions) -> bool:
        held = self._logs.get(log)
        if held is None or not 0 <= number < len(held.since) or held.since[number] == _NEVER:
            return False
        if log in cuts:
            return held.since[number] <= held.answered(cuts[log])
        return held.since[number] == 0 and self._begun_before_parting(log, cuts)

    def _begun_before_parting(self, log: LogId, cuts: Versions) -> bool:
        """True if all answers that the leader of a log outside the lineage began with are in the view.

        Follows the parents up to the first log of the lineage; the result is the same for all logs on the way.
        """
        way: list[LogId] = []
        fits: bool | None = None
        while fits is None:
            fits = self._before_parting.get(log)
            if fits is None:
                way.append(log)
                parent = self._parent(log)
                if parent is None or not self._knows_no_answers_outside(log, cuts):
                    fits = False
                elif parent[0] in cuts:
                    fits = self._no_more_answers(*parent, cuts[parent[0]])
                else:
                    log = parent[0]
        self._before_parting |= dict.fromkeys(way, fits)
        return fits

    def _knows_no_answers_outside(self, log: LogId, cuts: Versions) -> bool:
        basis = self._logs[log].basis
        return all(other in cuts or self._no_more_answers(other, count, 0) for other, count in basis.items())

    def _no_more_answers(self, log: LogId, count: int, cut: int) -> bool:
        """True if the first `count` records have no more answers than the first `cut`; False if some are not held."""
        held = self._logs.get(log)
        return held is not None and count <= len(held.since) and held.answered(count) <= held.answered(cut)


def _valid_basis(log: LogId, began: StartRecord) -> Versions:
    """Basis of a log without invalid entries: a new log has a higher epoch than all logs that its leader knows."""
    basis: Versions = {}
    for epoch, leader, count in began.basis:
        if count > 0 and epoch < log[0]:
            basis[epoch, leader] = max(count, basis.get((epoch, leader), 0))
    return basis
