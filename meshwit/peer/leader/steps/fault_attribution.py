"""Fault attribution: decides whether a failure is the item's own or its device's. Core.

A device where a package is missing, broken or without a licence fails every item at once, and so takes the most. Hence
an item that failed on one device is tried on another before it counts. An error that two devices give alike is the
item's own, if one of them has finished others. A device that fails what another device then finishes is barred from the
step for a while.

Calls of a Python program have a **judge**, the device on which the program runs. It has the program's files and
packages, so its failures count at once, and it tries what failed elsewhere.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Set
from typing import Final

from meshwit.ids import PeerId
from meshwit.outcome import TaskFault

DEVICES_MAX: Final = 3
"""An item that failed on so many devices has failed. More would cost time for items that no device can do."""
ELSEWHERE_KINDS: Final = frozenset({"raised", "killed", "memory", "unloadable", "unstartable"})
"""Kinds of faults that another device may not have. A time limit is the script's, and what cannot be encoded here
cannot be encoded there."""
TEXTS_MAX: Final = 256
"""Different errors of one step that are remembered."""
_DIFFERENT: Final = re.compile(r"0x[0-9a-fA-F]+|\d+|(?:[A-Za-z]:)?(?:[\\/][^\s'\"\\/]+)+")
"""Parts of an error that differ from device to device: numbers, addresses, paths."""


class FaultAttribution:
    """Failures of the items of one step, by device.

    Attributes:
        judge: see the module; None without one.
    """

    def __init__(self) -> None:
        self.judge: PeerId | None = None
        self._failed_on: dict[int, dict[PeerId, str]] = {}
        self._seen: dict[str, set[PeerId]] = {}
        self._disproved: dict[PeerId, int] = {}

    def failed(self, item: int, peer: PeerId, fault: TaskFault) -> None:
        """Note that an item failed on a peer."""
        self._failed_on.setdefault(item, {})[peer] = fault.message.split("\n", 1)[0][:200]

    def unfit(self, item: int, peers: Set[PeerId]) -> Set[PeerId]:
        """Those of the peers that shall not try an item again which has failed."""
        tried = self._failed_on.get(item, {}).keys()
        return tried if self.judge is None or self.judge in tried else peers - {self.judge}

    def is_open(self, item: int, fault: TaskFault, done_by: Mapping[PeerId, int]) -> bool:
        """True if another device should try an item that has just failed.

        Args:
            done_by: number of items that each peer has finished in this step.
        """
        errors = self._failed_on[item]
        if self.judge is not None:
            return self.judge not in errors
        if fault.kind not in ELSEWHERE_KINDS or len(errors) >= DEVICES_MAX:
            return False
        text = _common(fault.message.split("\n", 1)[0][:200])
        if len(self._seen) < TEXTS_MAX or text in self._seen:
            self._seen.setdefault(text, set()).update(peer for peer, error in errors.items() if _common(error) == text)
        alike = self._seen.get(text, set())
        return len(alike) < 2 or not any(done_by.get(peer) for peer in alike)

    def finished(self, peer: PeerId, items: Iterable[int], done_by: Mapping[PeerId, int]) -> dict[PeerId, str]:
        """Note that a peer finished items; returns peers to be barred, each with the error that it had alone."""
        barred: dict[PeerId, str] = {}
        for item in items if self._failed_on else ():
            for other, text in self._failed_on.pop(item, {}).items():
                if other != peer:
                    count = self._disproved[other] = self._disproved.get(other, 0) + 1
                    if count > done_by.get(other, 0):
                        barred[other] = text
        return barred

    def forget(self, item: int) -> None:
        """Drop what is known of an item that is settled."""
        self._failed_on.pop(item, None)

    def clear(self) -> None:
        """Drop all: the step has ended."""
        self._failed_on.clear()
        self._seen.clear()


def _common(error: str) -> str:
    """The error without what differs from device to device."""
    return _DIFFERENT.sub("…", error)
