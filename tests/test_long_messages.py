"""Long MessagePack is the same in parts as in one go, and no part is long."""

import msgspec
import pytest
from meshwit.long_messages import fields_of, packed, weight

from meshwit import long_messages
from meshwit.codec import Codec, CodecError

TEXT = "aä€😀" * 1_500_000


class Row(msgspec.Struct, array_like=True, tag=3):
    before: int
    value: object


class Named(msgspec.Struct, tag="named", rename="camel"):
    long_value: object
    after: int = 0


LONG = {
    "text": lambda: TEXT,
    "bytes": TEXT.encode,
    "numbers": lambda: list(range(1_000_000)),
    "texts": lambda: ["x" * 50_000] * 100,
    "rows": lambda: [list(range(2000))] * 1000,
    "map": lambda: {f"{number:060}": number for number in range(70_000)},
    "tuples": lambda: [(number, "x" * 60) for number in range(70_000)],
}


@pytest.mark.parametrize("kind", LONG)
def test_the_bytes_are_those_of_one_call(kind, monkeypatch):
    sizes, encode = [], long_messages._encode
    monkeypatch.setattr(long_messages, "_encode", lambda part: sizes.append(len(data := encode(part))) or data)
    value = Named({"a": 1, "b": [None, Row(7, LONG[kind]())], "view": memoryview(b"v" * 3_000_000)})
    assert packed(value) == msgspec.msgpack.encode(value)
    assert max(sizes) < 2_100_000


@pytest.mark.parametrize("kind", LONG)
def test_values_come_back_also_from_where_nobody_looks(kind):
    long = LONG[kind]()
    value = {"seen": (1, long), "unseen": [0, (long,), *range(100)]}
    assert Codec().decode(*Codec().encode(value)) == value


@pytest.mark.parametrize("damage", [lambda data: data[:-1], lambda data: data + b"a", lambda data: data[:-1] + b"a"])
def test_a_damaged_long_text_is_refused(damage):
    with pytest.raises(CodecError):
        Codec().decode(damage(packed(TEXT)))


def test_a_value_that_holds_itself_is_weighed():
    value = {}
    value.update(dict.fromkeys(map(str, range(200)), value))
    assert weight(value) > 10_000


@pytest.mark.parametrize("first", [1, "long", {"long": 2}, ["long", None]])
@pytest.mark.parametrize("last", [{}, {"last": 3}])
def test_a_long_field_is_found_whatever_stands_around_it(first, last):
    value = {"first": first, "long": TEXT, **last}
    assert {name: msgspec.msgpack.decode(data) for name, data in fields_of(packed(value), "long").items()} == value


def test_one_heavy_item_does_not_make_parts_of_single_items(monkeypatch):
    calls, encode = [], long_messages._encode
    monkeypatch.setattr(long_messages, "_encode", lambda part: calls.append(1) or encode(part))
    value = [TEXT, *["a"] * 100_000]
    assert packed(value) == msgspec.msgpack.encode(value)
    assert len(calls) < 200


@pytest.mark.parametrize("others", [100, 30_000])
@pytest.mark.parametrize("wrap", [str, lambda text: {"a": text}, lambda text: [[[[[[[[[[text]]]]]]]]]]])
def test_a_long_text_among_short_ones_is_found(monkeypatch, wrap, others):
    sizes, encode = [], long_messages._encode
    monkeypatch.setattr(long_messages, "_encode", lambda part: sizes.append(len(data := encode(part))) or data)
    value = [wrap("a"), wrap(TEXT), *[wrap("b")] * others]
    assert Codec().encode(value)[0] == msgspec.msgpack.encode(value)
    assert max(sizes) < 100_000


def test_views_are_compared_to_their_end():
    data = TEXT.encode()
    assert long_messages.same_bytes(memoryview(data), data)
    assert not any(long_messages.same_bytes(memoryview(data), other) for other in (data + b"a", data[:-1] + b"a"))
