"""Estimates items from what activities say, from earlier runs, from a sample of items, and from known blobs."""

import hashlib
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from meshwit.codec import Codec, CodecError
from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import StepCommand
from meshwit.lang.value_sizes import LARGE_ITEMS, extent, is_large
from meshwit.model.ids import PeerId
from meshwit.peer.leader.file_sending import TaskFolder
from meshwit.peer.leader.steps.item_estimates import ItemEstimates
from meshwit.peer.rates.item_durations import ITEMS_MAX, ItemDurations
from meshwit.peer.sched.config import LINK_BYTES_PER_S
from meshwit.peer.sched.data_locality import DataLocality
from meshwit.plugins.registry import Registry

NEAR_ITEMS_MAX: Final = 5_000
"""Larger steps skip data locality, which costs the leader time per item."""
NEAR_BYTES_MIN: Final = 1024 * 1024
"""Smaller data transfers too fast for locality to matter."""
_PARTS_SEEN: Final = 16
HASHED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The items of a step are hashed only if their total size is within this limit."""


class ActivityEstimates(ItemEstimates):
    """Estimates the items of steps.

    Args:
        lengths: durations learned in earlier runs.
        holders: peers that have a blob.
    """

    def __init__(
        self,
        registry: Registry,
        codec: Codec,
        lengths: ItemDurations,
        holders: Callable[[str], frozenset[PeerId]],
        folder: TaskFolder | None = None,
    ) -> None:
        self._folder = folder
        self._registry = registry
        self._codec = codec
        self._lengths = lengths
        self._holders = holders

    def learned_works(self, activity: str, items: Sequence[Any]) -> list[float] | None:
        if activity not in self._lengths or len(items) > ITEMS_MAX:
            return None
        prints = fingerprints(self._codec, items)
        return None if prints is None else self._lengths.recall(activity, prints)

    def work(self, call: ir.Invoke, item: Any) -> float | None:
        work = self._registry.implementations[call.activity.name, call.form].work
        if work is None:
            return None
        try:
            return float(work(item))
        except Exception:
            return None  # a failed estimate only worsens the order; it never fails the job

    def file_bytes(self, command: StepCommand) -> float:
        if self._folder is None or command.paths is None:
            return 0.0
        if command.grouping:
            return len(command.items[0]) * self._folder.item_bytes(command.paths, command.items[0])
        return self._folder.item_bytes(command.paths, command.items)

    def item_bytes(self, items: Sequence[Any]) -> float:
        sample = [items[0], items[len(items) // 2], items[-1]] if len(items) > 3 else items
        try:
            return sum(self._bytes(each, 2) for each in sample) / len(sample) if sample else 0.0
        except CodecError, OSError:
            return 0.0

    def _bytes(self, value: Any, levels: int) -> float:
        """Large values are estimated from a sample."""
        if not is_large([value]):
            header, buffers = self._codec.encode(value)
            return len(header) + sum(buffer.nbytes for buffer in buffers)
        items, size = extent(value, LARGE_ITEMS)
        if items <= LARGE_ITEMS or not levels:
            return size + 8 * (items - 1)
        if isinstance(value, msgspec.Struct):
            value = msgspec.structs.astuple(value)
        parts = list(value.values()) if isinstance(value, dict) else value
        sizes = sorted(self._bytes(each, levels - 1) for each in parts[:: 1 + len(parts) // _PARTS_SEEN])
        return sum(sizes) + (len(parts) - len(sizes)) * sizes[len(sizes) // 2]

    def near(self, items: Sequence[Any]) -> DataLocality | None:
        if len(items) > NEAR_ITEMS_MAX or not any(self._blobs(each) for each in (items[:1], items[-1:])):
            return None
        peers: dict[int, frozenset[PeerId]] = {}
        move_s: dict[int, float] = {}
        for number, item in enumerate(items):
            blobs = self._blobs(item)
            size = sum(size for _, size in blobs)
            if size >= NEAR_BYTES_MIN:
                peers[number] = frozenset.intersection(*(self._holders(name) for name, _ in blobs))
                move_s[number] = size / LINK_BYTES_PER_S
        return DataLocality(peers, move_s) if peers else None

    def _blobs(self, item: Any) -> list[tuple[str, int]]:
        try:
            return [] if is_large([item]) else self._codec.encode_with_blobs(item)[2]
        except CodecError, OSError:
            return []


def fingerprints(codec: Codec, items: Sequence[Any]) -> list[bytes] | None:
    """Hashes of the encoded items; None if one cannot be encoded, or they are so large that hashing costs more
    than it gives."""
    may_be_long = is_large([items])
    prints = []
    size = 0
    for item in items:
        if size > HASHED_BYTES_MAX or (may_be_long and is_large([item])):
            return None
        try:
            header, buffers = codec.encode(item)
        except CodecError, OSError:
            return None
        if buffers:
            return None
        size += len(header)
        prints.append(hashlib.blake2b(header, digest_size=8).digest())
    return prints
