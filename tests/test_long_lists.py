"""Long lists give the same in parts as in one go."""

from __future__ import annotations

import datetime
import gc
import random
import sys

import msgspec
import numpy as np
import pytest
from meshwit.long_lists import PART_ITEMS, chained, free_in_parts, hash_tables, listed, picked, sorted_in_parts
from meshwit.long_messages import PART_BYTES, decoded_in_parts
from meshwit.long_texts import split_in_parts

from meshwit.codec import Codec, CodecError, UnreadValue
from meshwit.lang.gc_pause import without_collecting
from meshwit.plugins.collections.comparing import identity

codec = Codec()
DAY = datetime.datetime(2026, 3, 1)


@pytest.mark.parametrize("count", [PART_ITEMS, PART_ITEMS + 1, PART_ITEMS + 16, 65_535, 65_536])
def test_a_long_list_is_plain_messagepack(count):
    values = [{"number": number} for number in range(count)]
    assert codec.encode(values)[0] == msgspec.msgpack.encode(values)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "item", [lambda n: (n, "a"), lambda n: {"day": DAY, "n": n}, lambda n: n << 49, lambda n: [(n, DAY)] if n else None]
)
def test_long_values_come_back_as_they_were(item):
    value = {"first": 1, "rows": [[item(number) for number in range(70_000)], b"x" * 100_000]}
    assert codec.decode(*codec.encode(value)) == value


def test_long_tuples_and_texts_are_written_as_in_one_go():
    rows, text = [(number, "a") for number in range(70_000)], "aä€😀" * 5 * PART_BYTES
    code = msgspec.msgpack.decode(codec.encode(rows[:1])[0]).code
    whole = msgspec.msgpack.Ext(code, msgspec.msgpack.encode(rows))
    assert codec.encode([rows, text])[0] == msgspec.msgpack.encode([whole, text])
    with pytest.raises(CodecError):
        codec.encode([rows, text + "\ud800"])


def test_no_part_of_a_table_is_decoded_that_is_longer_than_a_part():
    value = {"variables": [7, [{"name": f"the row {number}"} for number in range(60_000)], 8]}
    lengths = []

    def decode(data):
        lengths.append(len(data))
        return msgspec.msgpack.decode(data)

    assert decoded_in_parts(msgspec.msgpack.encode(value), decode) == value
    assert max(lengths) <= PART_BYTES + 5 < sum(lengths)


def test_threads_can_switch_after_each_row_of_a_very_long_table():
    rows = [{"name": f"the long row {number}"} for number in range(70_000)]
    header, _ = codec.encode([rows])
    calls = []
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(1))
    try:
        decoded = codec.decode(header)
    finally:
        sys.setprofile(None)
    assert decoded == [rows]
    assert len(calls) > len(rows)


@pytest.mark.parametrize("separator", ["a", "aa", "aba", "abababababababababa", "c"])
def test_a_long_text_is_split_as_a_short_one(separator):
    text = "".join(random.Random(1).choices("ab", k=5 * PART_BYTES))
    assert split_in_parts(text, separator) == text.split(separator)


def test_keys_for_groups_leave_nothing_to_the_collector():
    gc.collect()
    with without_collecting():
        for number in range(1000):
            identity((number, "a"))
        assert gc.collect() < 1000


def test_a_long_value_that_is_cut_is_refused():
    with pytest.raises(CodecError):
        codec.decode(codec.encode(["a text of some length"] * 100_000)[0][:-3])


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("count", [0, 5, 3 * PART_ITEMS + 1])
def test_equal_items_keep_their_order(count, reverse):
    key = random.Random(1).choices(range(50), k=count).__getitem__
    assert sorted_in_parts(range(count), key, reverse=reverse) == sorted(range(count), key=key, reverse=reverse)


def test_a_value_is_passed_on_without_being_read():
    sent = {"task": [b"t" * 70_000], "captured": [DAY, b"c" * 80_000]}
    passed = codec.decode_around(*codec.encode(sent), "captured")
    assert isinstance(passed["captured"], UnreadValue)
    assert codec.decode(*codec.encode(passed)) == sent
    with pytest.raises(CodecError, match="more than one"):
        codec.decode(*codec.encode([passed, passed]))


@pytest.mark.parametrize("width", [1, 15, 16])
def test_long_lists_within_other_values_are_plain_messagepack(width):
    long = list(range(PART_ITEMS + 1))
    value = {str(key): [long, "a", {"deep": [[[long]]]}] for key in range(width)}
    assert Codec().encode(value)[0] == msgspec.msgpack.encode(value)


class Box(msgspec.Struct):
    inside: object


SHAPES = {
    "list": list,
    "tuple": tuple,
    "map": lambda items: dict(enumerate(items)),
    "deep": lambda items: Box({"a": (1, [list(items), 2])}),
    "rows": lambda items: [{"a": [each]} for each in items],
}


@pytest.mark.parametrize("count", [3, 2 * PART_ITEMS + 1])
@pytest.mark.parametrize("shape", SHAPES)
def test_freeing_changes_no_value_that_is_in_use(shape, count):
    kept = SHAPES[shape](range(count))
    values = [kept, SHAPES[shape]([kept] * count), "text"]
    free_in_parts(values)
    assert (values, kept) == ([], SHAPES[shape](range(count)))


@pytest.mark.parametrize("shape", SHAPES)
def test_few_objects_are_freed_between_two_calls(shape):
    freed = [0]

    class Cell:
        def __del__(self):
            freed[-1] += 1

    values = [SHAPES[shape](Cell() for _ in range(3 * PART_ITEMS))] * 2
    sys.setprofile(lambda frame, event, _: event == "c_call" and freed.append(0))
    try:
        free_in_parts(values)
    finally:
        sys.setprofile(None)
    assert sum(freed) == 3 * PART_ITEMS
    assert max(freed) <= PART_ITEMS


@pytest.mark.parametrize("count", [0, 1, PART_ITEMS, PART_ITEMS + 1, 3 * PART_ITEMS + 7])
def test_lists_are_copied_whole(count):
    values = list(range(4 * PART_ITEMS))
    assert picked(values, range(3, 3 + count)) == values[3 : 3 + count]
    assert chained(values[:count], values) == values[:count] + values
    for array in (np.arange(count), np.arange(3 * count).reshape(3, count), np.arange(3 * count).reshape(count, 3)):
        assert listed(array) == array.tolist()


def test_equal_keys_meet_in_one_of_many_tables():
    with hash_tables(10_000_000) as table_of:
        for number in range(0, 1_000_000, 1000):
            table_of(number)[number] = number
        assert table_of(7000.0)[7000.0] == 7000
        assert len(table_of(0)) < 20
