"""Log and display protocol violations by members, with rate limiting. Shell."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from meshwit.model.ids import PeerId

COMPLAIN_EVERY_S: Final = 60.0
"""Pause between two complaints about the same member."""
VIOLATIONS_MAX: Final = 64
"""Members about which this peer complains within that time."""
_log = logging.getLogger(__name__)


class ProtocolViolations:
    """Reports members that break the rules.

    Args:
        show: shows people what a peer did.
    """

    def __init__(self, show: Callable[[PeerId, str], None]) -> None:
        self._show = show
        self._at: dict[PeerId, float] = {}

    def add(self, peer: PeerId, why: str) -> None:
        """Reports a peer, unless it was reported a moment ago."""
        now = asyncio.get_running_loop().time()
        self._at = {each: at for each, at in self._at.items() if now - at < COMPLAIN_EVERY_S}
        if peer not in self._at and len(self._at) < VIOLATIONS_MAX:
            self._at[peer] = now
            _log.warning("%s: %s", peer, why)
            self._show(peer, f"violates the protocol: {why}")
