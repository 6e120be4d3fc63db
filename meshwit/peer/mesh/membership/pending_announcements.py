"""Announce devices awaiting admission, so that any member can approve them. Shell."""

from collections.abc import Callable, Iterable
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PendingView
from meshwit.peer.mesh import peer_records
from meshwit.peer.timers.delayed_call import DelayedCall

PUBLISH_AFTER_S: Final = 0.3
"""Limits the messages when strangers come and go quickly."""


class PendingNews:
    """Publishes and displays pending admission requests.

    Args:
        waiting: returns the devices waiting at this peer.
        publish: publishes a record of this peer: topic and payload.
        notify: shows an event: kind, text and peer.
    """

    def __init__(
        self,
        waiting: Callable[[], Iterable[PendingView]],
        publish: Callable[[str, bytes], object],
        notify: Callable[[str, str, str], None],
    ) -> None:
        self._waiting = waiting
        self._publish = publish
        self._notify = notify
        self._shown: dict[PeerId, frozenset[str]] = {}
        """Waiting devices, by the member they contacted."""
        self._published = b""
        self._publishing = DelayedCall(PUBLISH_AFTER_S, self._publish_own)

    def close(self) -> None:
        """Stop publishing."""
        self._publishing.close()

    def changed(self, kind: str, text: str) -> None:
        """Schedule publishing the waiting devices, and show the event if it has a message."""
        self._publishing.request()
        if text:
            self._notify(kind, text, "")

    def waiting_at(self, holder: PeerId, waiting: list[PendingView]) -> None:
        """Show devices newly waiting at another member."""
        before, self._shown[holder] = self._shown.get(holder, frozenset()), frozenset(each.id for each in waiting)
        for request in waiting:
            if request.id not in before:
                self._notify("pending", f"{request.name} is waiting to join: {request.words}", request.id)

    def _publish_own(self) -> None:
        waiting = tuple((each.id, each.name, each.words) for each in self._waiting())
        payload = peer_records.encode(peer_records.PendingProfile(waiting)) if waiting else b""
        if payload != self._published:
            self._published = payload
            self._publish(peer_records.PENDING, payload)
