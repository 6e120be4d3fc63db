"""Decides when a peer announces its load again: at once if the change affects decisions of others, else seldom.

Gossip carries every report to all peers, so small changes are not announced. Pure.
"""

from typing import Final

from meshwit.peer.mesh.peer_records import LoadProfile

REFRESH_S: Final = 120.0
"""Seconds until an unchanged load is announced again. Lower: traffic in an idle mesh; higher: outdated temperatures."""
SPACING_S: Final = 1.0
"""Shortest time between two announcements, however much changes."""
FEW_MEMBERS: Final = 16
"""A larger mesh as a whole announces one load per `SPACING_S`, apart from devices that begin or end a rest."""


class AnnouncedLoad:
    """The load that this peer announced last, and when."""

    def __init__(self) -> None:
        self._load: LoadProfile | None = None
        self._at = 0.0

    def is_due(self, now: LoadProfile, at: float, members: int = 0) -> bool:
        """True if the load `now` should be announced at time `at`, in seconds; it then counts as announced."""
        due = should_announce(self._load, now, at - self._at)
        if self._load is not None and members > FEW_MEMBERS and bool(self._load.resting) == bool(now.resting):
            due &= at - self._at >= min(REFRESH_S, members * SPACING_S)
        if due:
            self._load, self._at = now, at
        return due


def should_announce(announced: LoadProfile | None, now: LoadProfile, age_s: float) -> bool:
    """True if `now` should replace the load announced `age_s` seconds ago."""
    if announced is None or age_s >= REFRESH_S:
        return True
    if age_s < SPACING_S:
        return False
    if announced.has_full_disk != now.has_full_disk:
        return True
    if (announced.free_slots, announced.jobs, bool(announced.resting), announced.plugged_in) != (
        now.free_slots,
        now.jobs,
        bool(now.resting),
        now.plugged_in,
    ):  # the reason has numbers that change all the time, such as the charge of a battery
        return True
    return (
        abs(announced.busy_cores - now.busy_cores) > max(1.0, announced.busy_cores / 4)
        or abs(announced.memory_free - now.memory_free) > max(2**30, announced.memory_free // 4)
        or _has_changed(announced.battery, now.battery, 0.1)
        or _has_changed(announced.temperature_c, now.temperature_c, 15.0)
    )


def _has_changed(announced: float | None, now: float | None, by: float) -> bool:
    if announced is None or now is None:
        return announced is not now
    return abs(announced - now) >= by
