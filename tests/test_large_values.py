"""Large values survive encoding, and are recognised in bounded time."""

import datetime
import gc

import msgspec
import numpy as np
import pytest

from meshwit.codec import Codec, CodecError, UnreadValue
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.value_sizes import is_large
from meshwit.plugins.collections.sort_keys import identity

codec = Codec()
DAY = datetime.datetime(2026, 3, 1)


@pytest.mark.parametrize("count", [65_535, 65_536])
def test_large_list_is_plain_messagepack(count):
    values = [{"number": number} for number in range(count)]
    assert codec.encode(values)[0] == msgspec.msgpack.encode(values)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "item", [lambda n: (n, "a"), lambda n: {"day": DAY, "n": n}, lambda n: n << 49, lambda n: [(n, DAY)] if n else None]
)
def test_large_values_round_trip(item):
    value = {"first": 1, "rows": [[item(number) for number in range(70_000)], b"x" * 100_000]}
    assert codec.decode(*codec.encode(value)) == value


def test_group_keys_leave_no_garbage():
    gc.collect()
    with pause_collection():
        for number in range(1000):
            identity((number, "a"))
        assert gc.collect() < 1000


def test_truncated_large_value_is_refused():
    with pytest.raises(CodecError):
        codec.decode(codec.encode(["a text of some length"] * 100_000)[0][:-3])


def test_value_is_forwarded_without_decoding():
    sent = {"task": [b"t" * 70_000], "captured": [DAY, b"c" * 80_000]}
    passed = codec.decode_around(*codec.encode(sent), "captured")
    assert isinstance(passed["captured"], UnreadValue)
    assert codec.decode(*codec.encode(passed)) == sent
    with pytest.raises(CodecError, match="more than one"):
        codec.decode(*codec.encode([passed, passed]))


class Box(msgspec.Struct):
    inside: object


SHAPES = {
    "list": list,
    "tuple": tuple,
    "map": lambda items: dict(enumerate(items)),
    "deep": lambda items: Box({"a": (1, [list(items), 2])}),
    "rows": lambda items: [{"a": [each]} for each in items],
}


def test_large_values_are_recognised():
    endless = []
    endless += [endless, endless]
    assert all(map(is_large, [endless, {"rows": [(1, 2)] * 20_000}, ["x" * 5_000_000], np.zeros(1_000_000)]))
    assert not is_large({"rows": [(1, "a")] * 1000})
