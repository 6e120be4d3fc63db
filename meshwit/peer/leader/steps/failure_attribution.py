"""Decide whether a failure is caused by the item or by its device. Core.

A device with a missing, broken or unlicensed package fails every item immediately, and so consumes the most items. A
failed item is therefore retried on another device before the failure counts. If two devices report the same error
and one of them has finished other items, the item is the cause. A device that fails an item another device then
finishes is temporarily barred from the step.

Python calls have a **judge**: the caller's device. It has the caller's files and packages, so its failures count
immediately, and it retries items that failed elsewhere.
"""

import re
from collections.abc import Iterable, Mapping, Set
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault

DEVICES_MAX: Final = 3
"""An item fails permanently after failing on this many devices. More would waste time on items no device can run."""
ELSEWHERE_KINDS: Final = frozenset({"raised", "killed", "memory", "unloadable", "unstartable"})
"""Error kinds that may be device-specific. Time limits come from the script, and encoding fails the same way
everywhere."""
TEXTS_MAX: Final = 256
"""Maximum number of distinct errors remembered per step."""
_DIFFERENT: Final = re.compile(r"0x[0-9a-fA-F]+|\d+|(?:[A-Za-z]:)?(?:[\\/][^\s'\"\\/]+)+")
"""Parts of an error that differ from device to device: numbers, addresses, paths."""


class FailureAttribution:
    """Item failures of one step, by device.

    Attributes:
        judge: the caller's device, whose failures are final; None if there is none.
    """

    def __init__(self) -> None:
        self.judge: PeerId | None = None
        self._failed_on: dict[int, dict[PeerId, str]] = {}
        self._seen: dict[str, set[PeerId]] = {}
        self._disproved: dict[PeerId, int] = {}

    def failed(self, item: int, peer: PeerId, fault: TaskFault) -> None:
        """Note that an item failed on a peer."""
        self._failed_on.setdefault(item, {})[peer] = fault.message.split("\n", 1)[0][:200]

    def tried(self, item: int) -> Set[PeerId]:
        """The peers on which an item has failed."""
        return self._failed_on.get(item, {}).keys()

    def unfit(self, item: int, peers: Set[PeerId]) -> Set[PeerId]:
        """Return the peers that should not retry a failed item."""
        tried = self.tried(item)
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
        text = _normalize_error(fault.message.split("\n", 1)[0][:200])
        if len(self._seen) < TEXTS_MAX or text in self._seen:
            self._seen.setdefault(text, set()).update(
                peer for peer, error in errors.items() if _normalize_error(error) == text
            )
        alike = self._seen.get(text, set())
        return len(alike) < 2 or not any(done_by.get(peer) for peer in alike)

    def finished(self, peer: PeerId, items: Iterable[int], done_by: Mapping[PeerId, int]) -> dict[PeerId, str]:
        """Record that a peer finished items; return the peers to bar, each with the error only it had."""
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


def _normalize_error(error: str) -> str:
    """Strip the device-specific parts from an error."""
    return _DIFFERENT.sub("…", error)
