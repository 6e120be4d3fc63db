"""The format on the wire: the package's MessagePack, and messages between nodes of different versions."""

import msgspec
import pytest
import umsgpack
from hypothesis import given
from hypothesis import strategies as st

from meshwit.dht.keys import key_of, topic_error, topic_of
from meshwit.dht.messages import (
    FindNode,
    FindValue,
    MalformedError,
    NodeAddress,
    NodePing,
    StoreRecords,
    decode_answer,
    decode_record,
    decode_request,
    encode_answer,
    encode_record,
    encode_request,
    pack_host,
    unpack_host,
)
from meshwit.model.signed_records import sign_record
from simulations.keys import SimulatedKey

OWNER = SimulatedKey("owner")


def test_request_matches_upstream_format():
    node, key = b"n" * 20, b"k" * 20
    datagram = encode_request(b"i" * 20, FindNode(node, key))
    assert datagram == b"\x00" + b"i" * 20 + umsgpack.packb(["find_node", [node, key]])
    answer = encode_answer(b"i" * 20, [NodeAddress(node, bytes(4), 7)])
    assert umsgpack.unpackb(answer[21:]) == [[node, bytes(4), 7]]


@pytest.mark.parametrize(
    "request_",
    [NodePing(b"n" * 20), StoreRecords(b"n" * 20, []), FindNode(b"n" * 20, b"k"), FindValue(b"n" * 20, b"k", 3, 4)],
)
def test_message_round_trip(request_):
    assert decode_request(encode_request(bytes(20), request_)[21:]) == request_


def test_extra_and_missing_fields():
    longer = msgspec.msgpack.encode(["find_value", [b"n" * 20, b"k" * 20, 1, 2, "new", {}]])
    assert decode_request(longer) == FindValue(b"n" * 20, b"k" * 20, 1, 2)
    shorter = msgspec.msgpack.encode(["find_value", [b"n" * 20, b"k" * 20]])
    assert decode_request(shorter) == FindValue(b"n" * 20, b"k" * 20, 0, 0)
    assert decode_request(msgspec.msgpack.encode(["teleport", [1]])) is None


@given(st.binary(max_size=300))
def test_arbitrary_bytes_decode_or_are_malformed(body):
    for read in (decode_request, decode_record, lambda raw: decode_answer(FindValue, raw)):
        try:
            read(body)
        except MalformedError:
            continue


def test_record_owner_is_implicit_on_wire():
    record = sign_record(OWNER, "job:j", 3, b"payload", 1_800_000_000)
    assert decode_record(encode_record(record)) == record
    assert OWNER.id.encode() not in encode_record(record)


def test_only_portable_addresses_are_sent():
    assert unpack_host(pack_host("10.0.0.1")) == "10.0.0.1"
    assert unpack_host(pack_host("2001:db8::1")) == "2001:db8::1"
    assert pack_host("fe80::1%eth0") == b"" == pack_host("den.local")
    assert unpack_host(b"") == unpack_host(bytes(4)) == unpack_host(b"\xe0\0\0\1") == unpack_host(bytes(16)) == ""


def test_keys_differ_by_kind_name_and_level():
    keys = {key_of(topic_of(kind, "x"), prefix) for kind in ("peer", "job", "capability") for prefix in ("", "a", "ab")}
    assert len(keys) == 9
    assert all(len(each) == 20 for each in keys)


def test_only_owner_publishes_its_address():
    other = SimulatedKey("other").id
    assert topic_error(f"peer:{OWNER.id}", OWNER.id, 0) == ""
    assert topic_error(f"peer:{OWNER.id}", other, 0) != ""
    assert topic_error("peer:den", "den", 0) != ""
