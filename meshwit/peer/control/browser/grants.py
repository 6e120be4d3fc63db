"""What a route of the control API grants to shared links. A route without a `Grant` is the owner's alone."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from meshwit.peer.control.dashboard_shares import PageShare
from meshwit.peer.control.request_guard import Scope
from meshwit.peer.control.views import May

VISITOR_KEY: Final = "meshwit.visitor"
"""Holds the `Visitor` in the scope of a request that came through a link."""


class Visitor(NamedTuple):
    """Someone who uses a shared link. `note_started` records the id of a job as started through that link."""

    share: PageShare
    note_started: Callable[[str], None]

    @property
    def is_guest(self) -> bool:
        """True for a link for submitting, which sees and controls only the jobs that were started with it."""
        return self.share.may == "steer"


def find_visitor(scope: Scope) -> Visitor | None:
    """Who sent a request; None for the owner."""
    return scope.get(VISITOR_KEY)


def _unchanged(_visitor: Visitor, value: Any) -> Any:
    return value


@dataclass(frozen=True)
class Grant:
    """The links that may use a route, and on which terms.

    Attributes:
        restrict: returns the request body that counts for a visitor, or raises RequestRefused.
        respond: returns what a visitor gets of the route's answer.
    """

    links: frozenset[May] = frozenset()
    restrict: Callable[[Visitor, Any], Any] = _unchanged
    respond: Callable[[Visitor, Any], Any] = _unchanged

    def refusal(self, visitor: Visitor, path_parameters: Mapping[str, str]) -> str:
        """Why a visitor may not use the route; empty if they may."""
        share, job = visitor.share, path_parameters.get("job")
        if share.may in self.links and not (visitor.is_guest and job is not None and job not in share.jobs):
            return ""
        return _REFUSALS[share.may if self.links else "all"]


OWNER_ONLY: Final = Grant()
MANAGING: Final = Grant(frozenset({"all"}))
OBSERVING: Final = Grant(frozenset({"look", "all"}))
SUBMITTING: Final = Grant(frozenset({"steer", "all"}))
EVERY_LINK: Final = Grant(frozenset({"look", "steer", "all"}))
_REFUSALS: Final = {
    "look": "this link is view-only",
    "steer": "this link controls only the jobs that were started with it",
    "all": "only the owner of this device can do that",
}
