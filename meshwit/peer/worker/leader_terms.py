"""Track job terms on a worker: which leader to obey, and which step a leader's number refers to. Core.

If two peers claim to lead a job, the higher term wins.
"""

from collections import OrderedDict
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Term
from meshwit.peer.worker.hosted_step import HostedStep, StepKey

TERMS_MAX: Final = 4096
"""Jobs whose term is remembered."""
OPENINGS_MAX: Final = 16_384
"""Step numbers of leaders that are remembered, until the job is over, since results become durable after a step was
closed."""


class JobTerms:
    """The highest known term of each job, and the steps that leaders opened."""

    def __init__(self) -> None:
        self._terms: OrderedDict[str, Term] = OrderedDict()
        self._openings: OrderedDict[tuple[PeerId, int], tuple[StepKey, int, Term]] = OrderedDict()
        self._names: dict[str, set[tuple[PeerId, int]]] = {}

    def term(self, job: str) -> Term | None:
        """The highest known term of a job."""
        return self._terms.get(job)

    def outranks(self, job: str, term: Term) -> bool:
        """True if a higher term of the job is known."""
        highest = self._terms.get(job)
        return highest is not None and highest > term

    def set_leader(self, job: str, term: Term) -> bool:
        """Set the term of a job, which none outranks; False if it was set already."""
        new = self._terms.get(job) != term
        self._terms[job] = term
        self._terms.move_to_end(job)
        if len(self._terms) > TERMS_MAX:
            self._terms.popitem(last=False)
        return new

    # --- numbers of steps --------------------------------------------------------------------------------------

    def opened(self, step: HostedStep) -> None:
        """Note the number that a leader gave a step."""
        name = (step.leader, step.opened.step)
        self._forget_opening(name)
        self._openings[name] = (step.key, step.opening, step.term)
        self._names.setdefault(step.key[0], set()).add(name)
        if len(self._openings) > OPENINGS_MAX:
            self._forget_opening(next(iter(self._openings)))

    def opening(self, leader: PeerId, number: int) -> tuple[StepKey, int] | None:
        """The step that a leader means by a number, and its opening; None if that leader is outranked."""
        found = self._openings.get((leader, number))
        if found is None:
            return None
        key, opening, term = found
        return None if self.outranks(key[0], term) else (key, opening)

    def forget_openings(self, job: str) -> None:
        """Drop the step numbers of a job that is over."""
        for name in self._names.pop(job, ()):
            del self._openings[name]

    def _forget_opening(self, name: tuple[PeerId, int]) -> None:
        if name in self._openings:
            (job, _), _, _ = self._openings.pop(name)
            self._names[job].discard(name)
            if not self._names[job]:
                del self._names[job]
