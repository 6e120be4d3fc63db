"""Faults of this device that only its owner can end: it is refused, its disk is full, another device has its identity.

Each is shown once as an event, and stands in `meshwit up`, `meshwit peers` and `meshwit doctor` until it is over, or
has not been seen for a while. Events that are over are shown once too, and then by `meshwit doctor` for a while.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from meshwit.ids import PeerId
from meshwit.peer.control.api import Finding

STANDS_S: Final = 900.0
"""Time for which a notice stands after it was last seen. Longer than the pauses between two attempts to link."""


class Notices:
    """The notices of a running peer.

    Args:
        me: the id of this peer.
        tell: shows an event to people: kind and text.
        name_of: returns the name of a member.
        key_is_copied: called when another device has the key of this one.
        complain: reports a member that breaks the rules, and how.
        clock: seconds, monotonic.
    """

    def __init__(
        self,
        me: PeerId,
        tell: Callable[[str, str], None],
        name_of: Callable[[PeerId], str],
        key_is_copied: Callable[[], None],
        complain: Callable[[PeerId, str], None],
        clock: Callable[[], float],
    ) -> None:
        self._me = me
        self._tell = tell
        self._name_of = name_of
        self._key_is_copied = key_is_copied
        self._complain = complain
        self._clock = clock
        self._found: dict[str, tuple[float, Finding]] = {}
        self._past: dict[str, tuple[float, Finding]] = {}

    def told(self, kind: str, text: str) -> None:
        """Shows an event of contact. A `refused` one, by a member that does not take this device for one, stands."""
        if kind == "refused":
            why = "it gets no work from the mesh, and its jobs run here alone"
            self._add(kind, f"membership: {text}", why, "to join again: meshwit leave, then meshwit up")
        else:
            self._tell(kind, text)

    def accepted(self) -> None:
        """A member has linked."""
        self._found.pop("refused", None)

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """A peer breaks the rules. If it is this one, another device signs in its name."""
        if peer == self._me:
            self.doubled(peer)
        else:
            self._complain(peer, why)

    def doubled(self, peer: PeerId) -> None:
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
        """The notices that stand now."""
        return [finding for at, finding in self._found.values() if not self._is_old(at)]

    def happened(self, kind: str, text: str, hour: str) -> None:
        """Shows an event of this device; `hour` tells when it was."""
        self._tell(kind, text)
        self._past[kind] = self._clock(), Finding(what=f"{hour}: {text}")

    def lately(self) -> list[Finding]:
        """The latest event of each kind, unless it is long ago."""
        return [finding for at, finding in self._past.values() if not self._is_old(at)]

    def stand(self, kind: str, finding: Finding | None) -> None:
        """Records a fault. One of the same kind is replaced, and shown again only if its text is another.

        Args:
            finding: None if the fault is over.
        """
        before = self._found.pop(kind, None)
        if finding is None:
            return
        self._found[kind] = self._clock(), finding
        if before is None or before[1] != finding or self._is_old(before[0]):
            self._tell(kind, f"{finding.what}: {finding.why}; {finding.do}")

    def _add(self, kind: str, what: str, why: str, do: str) -> None:
        self.stand(kind, Finding(state="fail", what=what, why=why, do=do))

    def _is_old(self, at: float) -> bool:
        return self._clock() - at > STANDS_S
