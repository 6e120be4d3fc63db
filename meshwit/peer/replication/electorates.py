"""Count the votes of a job's electorate, and track what one peer knows about it. Core; `winning_side` applies it.

This is dynamic linear voting (Jajodia and Mutchler, TODS 1990): the electorate shrinks and grows with the standbys, and
the first voter breaks a tie. A change needs the former voters as well as the new ones, as in Raft's joint consensus.
"""

from collections.abc import Sequence, Set

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, SideReport


def wins(voters: Sequence[PeerId], side: Set[PeerId], abstaining: Set[PeerId]) -> bool:
    """Whether a side has most of the voters that do not abstain, or half of them with the first.

    Two sides cannot both win, even if they know of different abstentions: dropping a voter that is on neither side
    leaves a winner winning.
    """
    voting = [peer for peer in voters if peer not in abstaining]
    lead = 2 * sum(peer in side for peer in voting) - len(voting)
    return not voting or lead > 0 or (lead == 0 and voting[0] in side)


def carries(electorate: Electorate, side: Set[PeerId], abstaining: Set[PeerId]) -> bool:
    """Whether a side may act for an electorate. If all of its voters abstain, the other standbys decide."""
    groups = [electorate.voters, electorate.former]
    if abstaining >= {*electorate.voters, *electorate.former}:
        groups = [electorate.others]
    return all(wins(group, side, abstaining) for group in groups)


def order_voters(voters: Sequence[PeerId], submitter: PeerId | None, *, is_released: bool) -> tuple[PeerId, ...]:
    """Put the submitter first, so that it wins a tie; or last, once it has said that it may be switched off."""
    return tuple(sorted(voters, key=lambda peer: (peer == submitter) == is_released))


def is_newer(one: Electorate | None, other: Electorate | None) -> bool:
    """Whether an electorate was recorded after another."""
    return one is not None and (other is None or (one.term, one.number) > (other.term, other.number))


class SideStanding:
    """What this peer knows about the sides of one job.

    Attributes:
        electorate: the latest one in the records here, or that this leader has learned from a report.
        announced: the one with which the leader of the job's term works.
        abstaining: members that have stopped, restarted or refused to stand by, and so are on no side.
        is_unsure: this peer may have missed records, since it has restarted or could not store them.
        rival_epoch: the highest epoch that was ignored because its leader did not know that the job has connected.
        awaited: the members without which the job cannot go on here.
        question: the number of the latest `SideQuery`.
        asked: the latest question that each member was sent.
        reports: their latest answers.
        ask_at: when this standby next asks whether it may take over; None while it has a leader.
        recorded_at: the length of this leader's log with the electorate; None until it is written.
        wants_connection: a task waits to connect, or has connected.
        is_portable, is_released: the values for the next electorate.
    """

    __slots__ = (
        "abstaining",
        "announced",
        "ask_at",
        "asked",
        "awaited",
        "electorate",
        "is_portable",
        "is_released",
        "is_unsure",
        "question",
        "recorded_at",
        "reports",
        "rival_epoch",
        "wants_connection",
    )

    def __init__(self) -> None:
        self.electorate: Electorate | None = None
        self.announced: Electorate | None = None
        self.abstaining: frozenset[PeerId] = frozenset()
        self.awaited: tuple[PeerId, ...] = ()
        self.asked: dict[PeerId, int] = {}
        self.reports: dict[PeerId, SideReport] = {}
        self.ask_at: float | None = None
        self.recorded_at: int | None = None
        self.question = self.rival_epoch = 0
        self.is_unsure = self.wants_connection = self.is_portable = self.is_released = False

    @property
    def has_connected(self) -> bool:
        """True if the records here say that the job has connected."""
        return self.electorate is not None and self.electorate.has_connected

    def outdates(self, theirs: Electorate | None) -> bool:
        """Whether a leader with that electorate would repeat connections that the records here know of."""
        return self.has_connected and is_newer(self.electorate, theirs)

    def is_outdated_by(self, theirs: Electorate | None) -> bool:
        """Whether a peer with that electorate knows of connections that the records here may lack."""
        return theirs is not None and theirs.has_connected and is_newer(theirs, self.electorate)

    def end_poll(self) -> None:
        """Forget the questions and answers, which were about another leader or an earlier silence."""
        self.asked.clear()
        self.reports.clear()
        self.ask_at = None
        self.awaited = ()
