"""Decide whether to retry or abandon an item that failed or was lost with its peer. Core."""

from typing import Final

from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.steps.step_settings import StepSettings

LOSSES_MAX: Final = 3
"""An item that was running on this many lost peers is assumed to be the cause and is abandoned."""
FINAL_KINDS: Final = frozenset({"killed", "unloadable", "unencodable"})
"""Error kinds that a retry would only repeat."""
DISCARDED: Final = "discarded"
"""The error kind of a program's attempt that does not count. `RepeatPolicy` limits the repeats."""
CONTESTED: Final = "contested"
"""The same, if the next attempt must run while no other item does."""
RETURNED: Final = "returned"
"""The error kind of a run that has not started, and must be prepared again."""
RUN_FAILED: Final = "run-failed"
"""The error kind of a program whose last try has failed."""
NEEDS_SUBMITTER: Final = "needs-submitter"
"""The error kind of an item that waits for the submitter's device. Its message completes "it ..."."""


class Retries:
    """Attempts and losses of the items of one step."""

    def __init__(self, settings: StepSettings) -> None:
        self._settings = settings
        self._attempts: dict[int, int] = {}
        self._losses: dict[int, set[PeerId]] = {}

    def again(self, item: int, fault: TaskFault) -> bool:
        """Count an attempt that failed; True if the item is to be tried again."""
        attempts = self._attempts[item] = self._attempts.get(item, 0) + 1
        return attempts <= self._settings.retries and not self._settings.once and fault.kind not in FINAL_KINDS

    def lost(self, item: int, peer: PeerId, name: str, *, final: bool) -> TaskFault | None:
        """Count a peer lost while running an item; return the error if the item is abandoned.

        Args:
            name: the peer's name, for the message.
            final: the item must not run twice, and may have run.
        """
        losses = self._losses.setdefault(item, set())
        losses.add(peer)
        if final:
            return TaskFault("killed", f"{name} was lost while it ran this, and it must not run twice", peer=name)
        if len(losses) >= LOSSES_MAX:
            return TaskFault(
                "killed", f"{len(losses)} peers were lost while running this, most recently {name}", peer=name
            )
        return None

    def withdraw_losses(self, peer: PeerId) -> None:
        """A lost peer is back without a restart, so no item has killed it."""
        for losses in self._losses.values():
            losses.discard(peer)

    def forget(self, item: int) -> None:
        """Drop the counts of an item that is settled."""
        self._attempts.pop(item, None)
        self._losses.pop(item, None)

    def clear(self) -> None:
        """Drop all counts: the step has ended."""
        self._attempts.clear()
        self._losses.clear()
