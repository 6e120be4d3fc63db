"""When two devices share a key, keep the link to the first. Shell.

Each run of a peer has an instance id. After a restart, the earlier instance stops responding. If it still responds,
both are running, for example from a copied home folder. The newcomer is notified by a refusal. The linked device is
notified by a goodbye, and its place is reserved until it redials.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.transport.link import ANSWER_S, Link
from meshwit.peer.transport.link_errors import CHECKING, DOUBLED

REPORT_EVERY_S: Final = 600.0
"""Interval between duplicate-identity warnings to a linked device: each briefly drops its link."""
PLACE_KEPT_S: Final = 2 * ANSWER_S
"""Time for that device to link again."""


class _ReportedInstance(NamedTuple):
    instance: bytes
    at: float


class IdentityGuard:
    """Judges the members that dial this peer.

    Args:
        links: the links that are up.
        doubled: called with a peer that runs on two devices.
    """

    def __init__(self, links: Mapping[PeerId, Link], doubled: Callable[[PeerId], None]) -> None:
        self._links = links
        self._doubled = doubled
        self._reported: dict[PeerId, _ReportedInstance] = {}

    def refusal_reason(self, peer: PeerId, instance: bytes) -> str:
        """The reason to refuse this instance of a member for now; empty if none."""
        now = asyncio.get_running_loop().time()
        link, reported = self._links.get(peer), self._reported.get(peer)
        if link is None:
            is_taken = reported is not None and reported.instance != instance and now - reported.at < PLACE_KEPT_S
            return CHECKING if is_taken else ""
        answers = link.info.instance != instance and link.answers()
        if not answers:
            return CHECKING if answers is None else ""
        if reported is None or reported.instance != link.info.instance or now - reported.at >= REPORT_EVERY_S:
            self._reported = {each: last for each, last in self._reported.items() if now - last.at < REPORT_EVERY_S}
            self._reported[peer] = _ReportedInstance(link.info.instance, now)
            self._doubled(peer)
            link.close(DOUBLED)
        return DOUBLED
