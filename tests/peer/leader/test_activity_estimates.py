"""Estimates of items before they run: the place of their data is known only if it matters."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from meshwit.blob import Blob
from meshwit.codec import Codec
from meshwit.files.blob_store import BlobStore
from meshwit.model.ids import PeerId
from meshwit.peer.leader.steps.activity_estimates import LINK_BYTES_PER_S, NEAR_ITEMS_MAX, ActivityEstimates
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.sched.data_locality import DataLocality
from meshwit.plugins.registry import Registry

ME, A, B = PeerId("me"), PeerId("a"), PeerId("b")
MAKERS = {"1" * 64: A, "2" * 64: B}


def blob(digit: str, size: int = 50_000_000) -> Blob:
    """A handle without bytes."""
    return Blob(digit * 64, size, "image/png")


def near(items: Sequence[Any], tmp_path: Path) -> DataLocality | None:
    codec = Codec([BlobStore(tmp_path).wire_type()])
    located = lambda name: frozenset((ME, MAKERS.get(name, ME)))  # noqa: E731
    return ActivityEstimates(Registry(()), codec, ItemDurations(), located).near(items)


def test_item_is_local_to_blob_producer_and_leader(tmp_path):
    known = near([blob("1"), {"picture": blob("2"), "n": 1}, blob("3")], tmp_path)
    assert known is not None
    assert known.peers == {0: frozenset((ME, A)), 1: frozenset((ME, B)), 2: frozenset((ME,))}
    assert known.move_s[0] == pytest.approx(50_000_000 / LINK_BYTES_PER_S)


def test_item_is_local_to_peers_with_all_its_blobs(tmp_path):
    known = near([[blob("1"), blob("2")]], tmp_path)
    assert known is not None
    assert known.peers == {0: frozenset((ME,))}
    assert known.move_s[0] == pytest.approx(100_000_000 / LINK_BYTES_PER_S)


@pytest.mark.parametrize(
    "items",
    [[], [1, 2, 3], ["text"], [blob("1", 1000)], [blob("1")] * (NEAR_ITEMS_MAX + 1), [object()]],
)
def test_locality_is_skipped_for_small_or_many_items(items, tmp_path):
    assert near(items, tmp_path) is None
