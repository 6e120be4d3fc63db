"""Make timestamps continuous in MPEG streams concatenated from separate recordings."""

from collections import Counter
from collections.abc import Iterator
from fractions import Fraction
from typing import Any, Final

_SPLICED: Final = ("mpeg", "mpegts")
_BACK_S, _AHEAD_S = 0.1, 10.0
"""Timestamp jumps that indicate a new recording."""


def packets(container: Any, *streams: Any) -> Iterator[Any]:
    """The packets of these tracks, or of all, in the order of the file."""
    if container.format.name not in _SPLICED:
        return container.demux(*streams)  # type: ignore[no-any-return]
    wanted = {each.index for each in streams or container.streams}
    return (packet for packet in _splice(container) if packet.stream.index in wanted)


def _splice(container: Any) -> Iterator[Any]:
    """Shift all tracks of a recording equally, to keep audio and video in sync."""
    shifts = [Fraction(0)]
    recording: Counter[int] = Counter()
    latest: dict[int, Fraction] = {}
    end = Fraction(0)
    for packet in container.demux():
        track, unit = packet.stream.index, packet.time_base
        if packet.dts is not None and packet.stream.type in ("video", "audio"):
            time = packet.dts * unit
            if track not in latest:
                recording[track] = len(shifts) - 1
            elif not -_BACK_S < time - latest[track] < _AHEAD_S:
                recording[track] += 1
                if recording[track] == len(shifts):
                    shifts.append(end - time)
            latest[track] = time
            end = max(end, time + shifts[recording[track]] + (packet.duration or 0) * unit)
        if recording[track]:
            shift = round(shifts[recording[track]] / unit)
            packet.pts, packet.dts = (None if each is None else each + shift for each in (packet.pts, packet.dts))
        yield packet
