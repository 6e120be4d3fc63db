"""Selects the members to which a peer keeps a link. Pure.

In a mesh of up to `LINKS_MAX` peers it selects all of them. In a larger one it selects the nearest by XOR distance,
which gossip also knows completely, and one peer at each greater distance, so that messages flooded over links reach all
peers. Both ends mostly make the same choice; otherwise the one that wants the link keeps it.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from meshwit.model.ids import PeerId, id_bytes

LINKS_MAX: Final = 48
"""Lower: fewer descriptors, more dials before a job; higher: memory (up to 1 MB a link, mostly buffers of TLS)."""
PARTIAL_LINKS_MAX: Final = 24
"""In a larger mesh, where a leader dials the workers that it needs anyway."""


def wanted_links(me: PeerId, alive: Iterable[PeerId], links_max: int = LINKS_MAX) -> frozenset[PeerId]:
    """The living members to which `me` should be linked, at most `links_max`."""
    others = [peer for peer in alive if peer != me]
    if len(others) <= links_max:
        return frozenset(others)
    links_max = min(links_max, PARTIAL_LINKS_MAX)
    own = _number(me)
    by_distance = sorted((own ^ _number(peer), peer) for peer in others)
    far: dict[int, PeerId] = {}
    for distance, peer in by_distance:
        far.setdefault(distance.bit_length(), peer)
    chosen = dict.fromkeys(list(far.values())[-(links_max // 2) :])
    for _, peer in by_distance:
        if len(chosen) == links_max:
            break
        chosen.setdefault(peer)
    return frozenset(chosen)


@lru_cache(maxsize=4096)
def _number(peer: PeerId) -> int:
    return int.from_bytes(id_bytes(peer), "big")
