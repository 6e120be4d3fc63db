"""Decide which of a job's records are valid for the current leader, and which others it can reuse. Core.

Records form a grow-only set keyed by log and number. Copies merge by union, so arrival order never matters. The log
of the highest term is the **head**. A leader starts from the records it has of other logs (`StartRecord.basis`) and
replays the script from its log's **lineage**: the parent (the highest-term log in the basis), the parent's parent,
and so on, each up to the count its child names. These records are the **view**. A successor that replays the script
over the view sees the same commands (calls, waits and steps).

Records outside the view come from an old leader that continued alone, or a dead one that wrote more than its
successor received. They may depend on different results. A record is **consistent** if its command was issued before
the logs diverged: a command is determined by the results before it, so it is unchanged if all of those are in the
view. The current leader may copy consistent records into its log, and thus the view; the rest is recomputed. Only
the metadata for these decisions is held here, not record bodies.

Invalid remote records are harmless: a basis applies only to logs of lower epochs, so there are no cycles, and counts
are clamped to the number of records held.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, LogId, Term, Versions
from meshwit.peer.replication.electorates import is_newer
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    ElectorateRecord,
    EndRecord,
    IntentRecord,
    PauseRecord,
    ResultsRecord,
    SleepRecord,
    StartRecord,
    StepEndRecord,
)

type RecordRange = tuple[LogId, int, int]
"""Log, number of the first record, and number after the last one."""
_NEVER: Final = -1


class _Log:
    """One log, reduced to when its commands were issued and where its results are.

    Attributes:
        basis: records of other logs that its leader started from, without invalid entries.
        since: per record, the number of results in the log when its command was issued; -1 if it has no command.
        answers: numbers of the result records, ascending.
        ended: true if the log has the job's outcome.
        paused: number of its last pause record; -1 if there is none or it was lifted.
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
        """Number of command results before record `stop`."""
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
    """The locally held records of one job, by log.

    Attributes:
        head: the log of the highest term; None while there is no log.
        electorate: the latest one in any log.
    """

    def __init__(self) -> None:
        self.head: LogId | None = None
        self.electorate: Electorate | None = None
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
        elif isinstance(body, ElectorateRecord) and is_newer(body.electorate, self.electorate):
            self.electorate = body.electorate
        self._logs[log].append(body)
        self._before_parting.clear()
        return True

    def merge(self, other: History) -> None:
        """Add all records of another copy."""
        for log, theirs in other._logs.items():
            if log not in self._logs:
                self._begin(log, theirs.term, theirs.basis)
            self._logs[log].extend(theirs)
        if is_newer(other.electorate, self.electorate):
            self.electorate = other.electorate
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
        """Number of command results in a log: the `since` of a command that its leader issues now."""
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
        """The logs of the view, oldest first, each with its record count in the view.

        If a leader started from more records than are held here, its parent is truncated to those held, and the
        lineage starts at the first log whose parent is missing entirely. Commands with missing results are then
        reissued, and may return results other than those later records depend on. `lacking` lists the missing
        records.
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
        """The records that `leader` resumes from. If it continued alone and got as far as the view, logs with higher
        terms than its latest are excluded: its results may come from files that have since changed."""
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
        """True if a held record belongs to a command that the lineage also issues.

        Records without a command (`StartRecord`, `DecisionRecord`, `PauseRecord`, `EndRecord`) are never consistent:
        the current leader decides those again.
        """
        return self._fits(log, number, dict(self.lineage()))

    def limits(self) -> dict[LogId, int]:
        """The highest `since` per log up to which its commands match the lineage's; -1 if none do. Unrecorded
        results are also valid if their command is within the limit."""
        cuts = dict(self.lineage())
        found: dict[LogId, int] = {}
        for log, held in self._logs.items():
            if log in cuts:
                found[log] = held.answered(cuts[log])
            else:
                found[log] = 0 if self._started_before_divergence(log, cuts) else -1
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
        """Number of results that a log's leader relies on, per log in its lineage."""
        return {log: self._logs[log].answered(count) for log, count in self._with_counts(self._lineage_of(last))}

    def _fits(self, log: LogId, number: int, cuts: Versions) -> bool:
        held = self._logs.get(log)
        if held is None or not 0 <= number < len(held.since) or held.since[number] == _NEVER:
            return False
        if log in cuts:
            return held.since[number] <= held.answered(cuts[log])
        return held.since[number] == 0 and self._started_before_divergence(log, cuts)

    def _started_before_divergence(self, log: LogId, cuts: Versions) -> bool:
        """True if the view contains all results that the leader of a log outside the lineage started from.

        Follows parents up to the first log in the lineage; the return value holds for every log on the way.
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
        """True if the first `count` records have no more results than the first `cut`; False if some are missing."""
        held = self._logs.get(log)
        return held is not None and count <= len(held.since) and held.answered(count) <= held.answered(cut)


def _valid_basis(log: LogId, began: StartRecord) -> Versions:
    """Basis of a log without invalid entries: a new log has a higher epoch than all logs that its leader knows."""
    basis: Versions = {}
    for epoch, leader, count in began.basis:
        if count > 0 and epoch < log[0]:
            basis[epoch, leader] = max(count, basis.get((epoch, leader), 0))
    return basis
