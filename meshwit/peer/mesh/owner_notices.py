"""Problems that only the device's owner can fix: a refusal, a full disk, a duplicated identity.

Each is shown once as an event, then listed by `meshwit up`, `meshwit peers` and `meshwit doctor` until it is
resolved or has not recurred for a while. One-off events are also shown once, then listed by `meshwit doctor` for a
while.
"""

from collections.abc import Callable
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import Finding

STANDS_S: Final = 900.0
"""How long a notice stays active after it was last seen. Longer than the delay between link attempts."""


class Notices:
    """The notices of a running peer.

    Args:
        me: the id of this peer.
        notify: shows an event to the user: kind and text.
        name_of: returns the name of a member.
        key_is_copied: called when another device has this one's key.
        complain: reports a member's protocol violation.
        clock: returns monotonic seconds.
    """

    def __init__(
        self,
        me: PeerId,
        notify: Callable[[str, str], None],
        name_of: Callable[[PeerId], str],
        key_is_copied: Callable[[], None],
        complain: Callable[[PeerId, str], None],
        clock: Callable[[], float],
    ) -> None:
        self._me = me
        self._notify = notify
        self._name_of = name_of
        self._key_is_copied = key_is_copied
        self._complain = complain
        self._clock = clock
        self._found: dict[str, tuple[float, Finding]] = {}
        self._past: dict[str, tuple[float, Finding]] = {}

    def add_contact_event(self, kind: str, text: str) -> None:
        """Show a contact event. A `refused` event (a member rejects this device's membership) stays active."""
        if kind == "refused":
            why = "it gets no work from the mesh, and its jobs run here alone"
            self._add(kind, f"membership: {text}", why, "to join again: meshwit leave, then meshwit up")
        else:
            self._notify(kind, text)

    def accepted(self) -> None:
        """A member has linked."""
        self._found.pop("refused", None)

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Handle a protocol violation. If attributed to this peer, another device is signing with its key."""
        if peer == self._me:
            self.add_duplicate_identity(peer)
        else:
            self._complain(peer, why)

    def add_duplicate_identity(self, peer: PeerId) -> None:
        """A member, or this peer, runs on two devices with one identity."""
        if peer == self._me:
            self._key_is_copied()
        self._add(
            f"doubled {peer}",
            "identity: another device runs with a copy of this one's files"
            if peer == self._me
            else f"identity: two devices run with the files of {self._name_of(peer)}",
            "a home folder or a whole disk was copied; the mesh works with only one of the two",
            f"on the copy, run: meshwit leave, then meshwit up; this notice ends {STANDS_S / 60:g} min later",
        )

    def standing(self) -> list[Finding]:
        """The active notices."""
        return [finding for at, finding in self._found.values() if not self._is_old(at)]

    def add_local_event(self, kind: str, text: str, hour: str) -> None:
        """Show a local event that occurred at `hour`."""
        self._notify(kind, text)
        self._past[kind] = self._clock(), Finding(what=f"{hour}: {text}")

    def recent_events(self) -> list[Finding]:
        """The latest event of each kind, if recent."""
        return [finding for at, finding in self._past.values() if not self._is_old(at)]

    def set_notice(self, kind: str, finding: Finding | None) -> None:
        """Record a problem, replacing any of the same kind. It is shown again only if its message changed.

        Args:
            finding: None if the problem is resolved.
        """
        before = self._found.pop(kind, None)
        if finding is None:
            return
        self._found[kind] = self._clock(), finding
        if before is None or before[1] != finding or self._is_old(before[0]):
            self._notify(kind, f"{finding.what}: {finding.why}; {finding.do}")

    def _add(self, kind: str, what: str, why: str, do: str) -> None:
        self.set_notice(kind, Finding(state="fail", what=what, why=why, do=do))

    def _is_old(self, at: float) -> bool:
        return self._clock() - at > STANDS_S
