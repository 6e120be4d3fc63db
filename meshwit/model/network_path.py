"""The measured path to a peer at another site."""

from typing import Final, NamedTuple

_CHANGE: Final = 1.5


class NetworkPath(NamedTuple):
    """A link that is not local.

    Attributes:
        round_trip_s: without queues.
        bytes_per_s: estimated bandwidth.
        delay_s: how late a message may be now, although the peer is well.
    """

    round_trip_s: float
    bytes_per_s: float
    delay_s: float


def differs(one: NetworkPath | None, other: NetworkPath | None) -> bool:
    """True if the change is large enough to affect scheduling."""
    if one is None or other is None:
        return one is not other
    return any(max(pair) > _CHANGE * min(pair) for pair in zip(one, other, strict=True))
