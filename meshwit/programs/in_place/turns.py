"""Decides which runs in place may overlap, and whose a change is. Core."""

from collections.abc import Iterable
from typing import Final

from meshwit.programs.in_place.channel import Company
from meshwit.programs.in_place.claims import Claim, KnownOutputs

TRIALS_MAX: Final = 3
"""A run that fails may not have reached its scratch files, so the next works alone too. But with some programs, such as
grep, most runs fail."""


class Turns:
    """The claims of one job.

    Attributes:
        active: the runs that are working in the folder.
        ending: those whose changes are being recorded.
        why_serial: completes "because ...", once runs may no longer overlap.
        shared_output: a path for which one run has had to wait for another.
    """

    def __init__(self) -> None:
        self.active: list[Claim] = []
        self.ending: list[Claim] = []
        self.why_serial = self.shared_output = ""
        self._waiting: list[Claim] = []
        self._outputs = KnownOutputs()
        self._trials_left = TRIALS_MAX

    def add(self, claim: Claim) -> None:
        """Queue a claim. A commit stays in the queue while it is made, so that later runs wait for it."""
        self._waiting.append(claim)
        if not claim.is_commit:
            self._outputs.predict(claim)

    def may_start(self, claim: Claim) -> bool:
        """Whether a queued claim need not wait for an active one, nor for an earlier one."""
        earlier = self._waiting[: self._waiting.index(claim)]
        return not any(self._excludes(claim, other) for other in (*self.active, *self.ending, *earlier))

    def start(self, claim: Claim) -> None:
        """Note that a queued run is about to work."""
        self._waiting.remove(claim)
        self.active.append(claim)

    def stop(self, claim: Claim) -> None:
        """Note that a run no longer changes anything. It keeps its turn until it is removed."""
        self.active.remove(claim)
        self.ending.append(claim)

    def learn(self, claim: Claim, changed: Iterable[str], *, has_succeeded: bool) -> None:
        """Note which paths of its own a run has changed."""
        if claim.company is Company.CHECKED:
            self._trials_left = 0 if has_succeeded else max(0, self._trials_left - 1)
            self._outputs.learn(claim, changed)
            for waiting in self._waiting:
                if not waiting.is_commit:
                    self._outputs.predict(waiting)

    def note_outside(self, claim: Claim, path: str) -> None:
        """React to a change in an outside folder that is not named after a run. Call it before `learn`.

        Such folders are not watched, so only a run that has worked alone shows whether runs share files there.
        """
        if claim.company is Company.CHECKED and self._trials_left:
            self.why_serial = self.why_serial or f"{path} has changed, which is not named after a run's arguments"

    def remove(self, claim: Claim) -> None:
        """Forget a claim that has ended, or that is given up."""
        next(claims for claims in (self.ending, self.active, self._waiting) if claim in claims).remove(claim)

    def find_owners(self, path: str) -> list[Claim]:
        """Return the active runs that have the best claim to a changed path."""
        ranks = {claim: claim.rank(path) for claim in self.active}
        best = max(ranks.values(), default=())
        return [claim for claim, rank in ranks.items() if rank and rank == best]

    def distrust(self, cause: str) -> None:
        """React to a change that belongs to no single run, or that may have. `cause` completes "because ..."."""
        checked = [claim for claim in self.active if claim.company is Company.CHECKED]
        if checked:
            self.why_serial = self.why_serial or cause
        for claim in checked if len(self.active) > 1 else ():
            claim.error = claim.error or f"its results may be wrong: {cause}, while other runs worked in the folder"

    def _excludes(self, claim: Claim, other: Claim) -> bool:
        companies = claim.company, other.company
        if claim.is_commit and other.is_commit:
            return False
        if Company.ANY in companies:
            return False
        if Company.NONE in companies:
            return True
        shared = claim.find_shared(other)
        if claim.is_commit or other.is_commit:
            return bool(shared)
        if self._trials_left or self.why_serial:
            return True
        self.shared_output = self.shared_output or shared
        return bool(shared)
