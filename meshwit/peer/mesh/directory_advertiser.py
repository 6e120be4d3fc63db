"""Publishes this peer in the directory, and reads the addresses of others from there. Shell over a pure choice.

In a mesh that gossip knows completely nobody needs a look-up, so only the peer's addresses and rare capabilities (GPUs)
are published. In a wider mesh its speed class, its other capabilities and the activities of added controllers are
published too, so that leaders find workers beyond their view.
"""

import asyncio
import hashlib
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.dht.directory import Directory
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import TOPIC_LENGTH_MAX
from meshwit.peer.transport.addresses import Address, normalize_address
from meshwit.requirements.values import is_true

RARE: Final = ("gpu", "gpu.cuda", "gpu.metal", "gpu.opencl")
"""Capabilities that are published in any mesh."""
WIDE: Final = 128
"""Mesh size at which everything is published, well before gossip stops tracking every member."""
LOOK_EVERY_S: Final = 60.0
LOOKED_AT_FIRST_S: Final = 5.0
TTL_S: Final = 3600
ACTIVITY_TTL_S: Final = 12 * 3600
"""Capabilities change seldom, and there are many: they are renewed twice a day."""
SCORE_CLASSES_MAX: Final = 24
_UNLISTED: Final = ("cpu", "memory", "jobs", "paths", "python", "program", "programs", "mine", "home", "runs_code")
"""Groups of capabilities that nearly all devices have, or that a member record does not decide."""
_LISTED_BY_VALUE: Final = ("os", "arch", "peer", "hostname")
_KEY_LENGTH_MAX: Final = TOPIC_LENGTH_MAX - len("capability:")


def offers(capabilities: Mapping[str, object], activities: Iterable[str], score: float, members: int) -> dict[str, int]:
    """The names to publish in a mesh of `members` members, each with its lifetime in seconds."""
    published = {name: TTL_S for name in RARE if capabilities.get(name)}
    if members >= WIDE:
        published[score_class(score)] = TTL_S
        keys = [capability_key(name) for name, value in capabilities.items() if is_true(value)]
        keys += [capability_key(name, value) for name, value in capabilities.items() if isinstance(value, str)]
        keys += map(capability_key, activities)
        published |= {key: ACTIVITY_TTL_S for key in keys if key and key not in published}
    return published


def capability_key(name: str, value: str | None = None) -> str:
    """The name in the directory of a capability, or of one of its string values; empty if it is not listed."""
    group = name.partition(".")[0]
    if group in _UNLISTED or (value is None and group in _LISTED_BY_VALUE):
        return ""
    if name in RARE:
        return name
    if group == "gpu":  # one key finds all devices with a GPU, which are few
        return group
    key = name if value is None else f"{name}={value}"
    encoded = key.encode(errors="replace")
    return key if key.isascii() and len(key) <= _KEY_LENGTH_MAX else hashlib.sha256(encoded).hexdigest()[:32]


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
            await self._refresh()
            await asyncio.sleep(LOOK_EVERY_S)

    async def _refresh(self) -> None:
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
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return []
    found = []
    for host, port in addresses[:8]:
        try:
            found.append(normalize_address(host, port))
        except ValueError:
            continue
    return found
