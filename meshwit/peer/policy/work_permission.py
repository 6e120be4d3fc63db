"""Decide whether the owner's condition lets the device work for the mesh now."""

from typing import Final, Literal, assert_never

from meshwit.bench.load import DeviceLoad

When = Literal["always", "idle", "plugged-in", "never"]
"""The condition under which the owner lets the device work."""
IDLE_AFTER_S: Final = 300.0
"""Time without keyboard and mouse, for `--when idle`. A shorter time would start work while somebody reads."""


def may_work(when: When, load: DeviceLoad) -> str:
    """Why the device may not work for the mesh now; empty if it may.

    A condition that the system cannot report counts as unmet.
    """
    match when:
        case "always":
            return ""
        case "never":
            return "takes no work"
        case "plugged-in":
            if load.plugged_in is None:
                return "this system does not report whether the device is plugged in: `--when always` lets it work"
            charge = "" if load.battery is None else f" ({load.battery:.0%})"
            return "" if load.plugged_in else f"it runs on battery{charge}"
        case "idle":
            if load.idle_s is None:
                return "this system does not report when the device was last used: `--when always` lets it work"
            minutes = f"{IDLE_AFTER_S / 60:.0f} minutes"
            if load.idle_s < IDLE_AFTER_S:
                return f"it is in use, and takes work after {minutes} of inactivity"
            return ""
        case _:
            assert_never(when)
