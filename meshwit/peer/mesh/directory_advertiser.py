"""Publishes this peer in the directory, and reads the addresses of others from there. Shell over a pure choice.

In a mesh that gossip knows completely nobody needs a look-up, so only the peer's addresses and rare capabilities (GPUs)
are published. In a wider mesh its activities and its speed class are published too, so that leaders find workers beyond
their view.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.dht.directory import Directory
from meshwit.model.ids import PeerId
from meshwit.peer.wire.addresses import Address, normalised

RARE: Final = ("gpu", "gpu.cuda", "gpu.metal", "gpu.opencl")
"""Capabilities that are published in any mesh."""
WIDE: Final = 128
"""Mesh size at which everything is published, well before gossip stops tracking every member."""
LOOK_EVERY_S: Final = 60.0
LOOKED_AT_FIRST_S: Final = 5.0
TTL_S: Final = 3600
ACTIVITY_TTL_S: Final = 12 * 3600
"""Capabilities change seldom, and there are a hundred activities: they are renewed twice a day."""
SCORE_CLASSES_MAX: Final = 24


def offers(capabilities: Mapping[str, object], activities: Iterable[str], score: float, members: int) -> dict[str, int]:
    """The names to publish in a mesh of `members` members, each with its lifetime in seconds."""
    published = {name: TTL_S for name in RARE if capabilities.get(name)}
    if members >= WIDE:
        published |= dict.fromkeys(activities, ACTIVITY_TTL_S)
        published[score_class(score)] = TTL_S
    return published


def score_class(score: float) -> str:
    """The speed class: `score:7` for 128 to 255; each class is twice as fast as the one before."""
    return f"score:{min(SCORE_CLASSES_MAX, max(0, int(math.log2(score)) if score >= 1 else 0))}"


class Advertiser:
    """Keeps the directory's records of one peer up to date.

    Args:
        where: returns the addresses at which the peer listens.
        wanted: returns its current offers, as `offers` chooses them.
    """

    def __init__(
        self,
        me: PeerId,
        directory: Directory,
        where: Callable[[], Sequence[Address]],
        wanted: Callable[[], Mapping[str, int]],
    ) -> None:
        self._me = me
        self._directory = directory
        self._where = where
        self._wanted = wanted
        self._published: dict[str, bytes] = {}

    async def run(self) -> None:
        """Publishes new offers and withdraws old ones, for ever."""
        await self._directory.join([])
        await asyncio.sleep(LOOKED_AT_FIRST_S)
        while True:
            await self._look()
            await asyncio.sleep(LOOK_EVERY_S)

    async def _look(self) -> None:
        where = msgspec.msgpack.encode(tuple(self._where())[:8])
        wanted = dict(self._wanted())
        if self._published.get("") != where:
            self._published[""] = where
            await self._directory.publish("peer", self._me, where, TTL_S)
        for name, ttl_s in wanted.items():
            if self._published.get(name) != where:
                self._published[name] = where
                await self._directory.publish("capability", name, where, ttl_s)
        for name in [each for each in self._published if each and each not in wanted]:
            del self._published[name]
            await self._directory.withdraw("capability", name)


def addresses_in(payload: bytes) -> list[Address]:
    """The addresses in a directory record; invalid ones are left out. Never raises."""
    try:
        addresses = msgspec.msgpack.decode(payload, type=tuple[tuple[str, int], ...])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return []
    found = []
    for host, port in addresses[:8]:
        try:
            found.append(normalised(host, port))
        except ValueError:
            continue
    return found
