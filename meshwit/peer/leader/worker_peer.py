"""A peer that may work for a job, as the job's leader knows it. Core."""

from collections.abc import Callable, Mapping

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.peer.sched.rate_model import RatePrior
from meshwit.requirements.allowed_functions import PICKLE, RUNS_CODE, SANDBOX

UNKNOWN_SPEED = RatePrior(1.0, 0.7)


class LoanTerms(msgspec.Struct, frozen=True):
    """How a job uses a device of another mesh.

    Attributes:
        party, name: see `Outsider`.
        kinds: the kinds of work that it offers.
        secret: keeps the lender from predicting the sample.
        record: the number of results that this mesh has accepted from the party.
        verify_all, keep_unchecked: see `JobOptions`.
        is_partner: the mesh has paired with the party, so only a person may block it.
    """

    party: str
    name: str
    kinds: tuple[str, ...]
    secret: bytes
    record: int = 0
    verify_all: bool = False
    keep_unchecked: bool = False
    is_partner: bool = False


def _unknown_speed(_activity: str) -> RatePrior:
    return UNKNOWN_SPEED


class WorkerPeer(msgspec.Struct, frozen=True, eq=False):
    """A peer that may run tasks.

    Attributes:
        name: display name.
        slots: concurrent tasks assumed until the peer reports its grant.
        capabilities: checked against requirements; None if unknown, which allows every step.
        controllers: controller versions by reference; None if unchecked.
        speed_at: expected speed at an activity, per slot.
        home: True for the leader's device, which runs `local` activities and, if possible, single calls.
        own: True if signatures prove it has the same owner as the leader; each runs any function for the other.
        path: the link to it; None at the leader's site.
    """

    id: PeerId
    name: str
    slots: int
    capabilities: Mapping[str, object] | None = None
    controllers: Mapping[str, str] | None = None
    speed_at: Callable[[str], RatePrior] = _unknown_speed
    home: bool = False
    own: bool = False
    plain_results: bool = False
    """It must return the results of Python calls without pickle."""
    path: NetworkPath | None = None
    ends_at: float | None = None
    """When a temporary peer will leave, by the leader's clock."""
    lender: LoanTerms | None = None
    resting: str = ""
    """Why it has no slots, in its own words."""
    finds_workers: bool = False
    """True for the leader's device if it may have no link to some members, and therefore performs `FindWorkers`."""
    clusters: tuple[WorkerPeer, ...] = ()
    """The leader's device lists an example peer for each of its clusters here, under the cluster's name."""
    has_survived: bool = False
    """The same process was at the other end of its previous link."""
    builds: Mapping[str, str] = {}
    """See `MemberProfile.builds`."""

    def has_controller(self, reference: str) -> bool:
        """Whether it has some version of a controller, and that controller's modules."""
        return self.controllers is None or reference in self.controllers

    @property
    def offered(self) -> Mapping[str, object] | None:
        """Its capabilities, plus `mine`, `home` and `runs_code`, which only the leader can decide."""
        if self.capabilities is None:
            return None
        mine = self.own or self.home
        return {
            **self.capabilities,
            "mine": mine,
            "home": self.home,
            RUNS_CODE: mine or PICKLE in self.capabilities or SANDBOX in self.capabilities,
        }
