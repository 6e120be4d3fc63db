"""Shows which peers meet a requirement, in the table of peers and in JSON."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from meshwit.bench.requirements import Requirement, parse_requirement
from meshwit.cli.output.terminal import count_text
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import PeerView
from meshwit.peer.leader.steps.capable_peers import capable

UNKNOWN: Final = "has not reported its capabilities yet"


def parse_requirement_option(text: str) -> Requirement:
    """Parse a requirement. Raises CommandError with the position of the error."""
    try:
        return parse_requirement(text)
    except ValueError as error:
        raise CommandError(f"--requires: {error}", 'as in: --requires "gpu.cuda and memory >= 8GiB"') from None


class Capable:
    """Living peers that meet a requirement, and what the others lack, by id.

    Attributes:
        able: peers that meet it, in the given order.
        lacks: unmet predicates of each other peer: `lacks gpu.cuda`. Peers that are gone are in neither.
    """

    def __init__(self, requirement: Requirement, peers: Sequence[PeerView]) -> None:
        here = [one for one in peers if one.state in ("alive", "suspect")]
        capabilities = {one.id: one.capabilities for one in here if one.capabilities}
        self._here = here
        self.able, self.lacks = capable(requirement, capabilities)
        self.lacks |= {one.id: [UNKNOWN] for one in here if not one.capabilities}

    def noted(self, peer: PeerView) -> PeerView:
        """The peer with a note that says whether it meets the requirement, before its other notes."""
        if peer.id in self.able:
            verdict = "able"
        elif peer.id in self.lacks:
            verdict = "; ".join(self.lacks[peer.id])
        else:
            return peer
        return msgspec.structs.replace(peer, note="; ".join(filter(None, (verdict, peer.note))))

    def as_json(self, peer: PeerView) -> dict[str, Any]:
        """The peer as an object, with `able` and `lacks`."""
        fields: dict[str, Any] = msgspec.to_builtins(peer)
        return fields | {"able": peer.id in self.able, "lacks": self.lacks.get(peer.id, [])}

    def summary(self) -> str:
        """A human-readable summary line."""
        return f"{len(self.able) or 'none'} of {count_text(len(self._here), 'peer')} alive can meet the requirement"
