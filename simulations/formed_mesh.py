"""Forms a mesh at once, by filling the gossip views of its peers; no messages are sent.

It is for scenarios that are not about forming, which takes longer than all the rest with a thousand peers. The views
are those that the peers would reach by themselves.
"""

from collections.abc import Sequence
from typing import Final, Protocol

import numpy as np
from numpy.typing import NDArray

from meshwit.gossip.swim import Gossip

PREFIX_BYTES: Final = 8
"""Length of the part of an id that is used for distances."""


class Placed(Protocol):
    """A started peer."""

    @property
    def core(self) -> Gossip:
        """Core of its gossip."""


def fill_views(peers: Sequence[Placed], now: float) -> None:
    """Fill the view of each peer with the others that belong there."""
    cores = [each.core for each in peers]
    raws = [core._state.raw for core in cores]
    prefixes = np.array([int.from_bytes(raw[:PREFIX_BYTES]) for raw in raws], dtype=np.uint64)
    for place, core in enumerate(cores):
        for other in _view(core, place, prefixes):
            subject = cores[other]
            member = core._state.table.add(subject.me, raws[other], subject.incarnation, now)
            member.records.update(subject.own_records)
        core._state.mesh_size = core.known_count


def _view(core: Gossip, place: int, prefixes: NDArray[np.uint64]) -> list[int]:
    """Members of a view: the nearest by XOR distance, and a sample in an order of the peer's own."""
    others = np.delete(np.arange(len(prefixes)), place)
    view_max = core._state.config.view_max
    if len(others) <= view_max:
        return [int(each) for each in others]
    sampled = view_max // 2
    by_distance = others[np.argsort(prefixes[others] ^ prefixes[place], kind="stable")]
    near, far = by_distance[: view_max - sampled], by_distance[view_max - sampled :]
    order = np.argsort(prefixes[far] * np.uint64(core._state.table.salt), kind="stable")
    return [int(each) for each in np.concatenate((near, far[order][:sampled]))]
