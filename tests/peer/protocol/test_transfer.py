"""Messages over frames: they arrive unchanged, and impossible frames are refused."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.protocol import chunking
from meshwit.peer.protocol.chunking import (
    HEADER_BYTES_MAX,
    LONG_MESSAGE,
    MESSAGE,
    PIECE,
    PIECE_BYTES,
    PIECE_BYTES_MIN,
    STREAMS_MAX,
    Packer,
    Parcel,
    TransferError,
    Unpacker,
)
from meshwit.peer.protocol.tasks import (
    ITEMS_MAX,
    AssignBatch,
    BatchesBegun,
    CancelItems,
    CloseStep,
    ItemsReturned,
    JobMessage,
    OpenStep,
    ReturnItems,
    SlotsGranted,
    Span,
    StepRefused,
    TaskResults,
    WorkerHeartbeat,
    WorkerProcessDied,
    span,
)

ROOM = 64 * 1024 * 1024
EDGES = [0, 1, HEADER_BYTES_MAX, HEADER_BYTES_MAX + 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES]


def filled(size: int, seed: int) -> bytes:
    """Bytes without repetition."""
    return (bytes((seed + at * 7) % 251 for at in range(251)) * (size // 251 + 1))[:size]


numbers = st.integers(0, 2**40)
texts = st.text(max_size=20)
sizes = st.sampled_from(EDGES) | st.integers(0, 3 * PIECE_BYTES)
blobs_of_bytes = st.builds(filled, sizes, st.integers(0, 250)) | st.binary(max_size=50)
blob_refs = st.lists(st.tuples(texts, numbers), max_size=2)
spans = st.lists(st.integers(0, 2**31), max_size=5).map(span) | st.builds(
    lambda first, count: span(range(first, first + count)), numbers, st.integers(0, 9)
)
messages: st.SearchStrategy[JobMessage] = st.one_of(
    st.builds(
        OpenStep,
        numbers,
        texts,
        blobs_of_bytes,
        st.integers(-9, 9),
        st.booleans(),
        st.lists(texts, max_size=2),
        st.booleans(),
        st.none() | st.floats(0, 1e9),
        st.none() | numbers,
        blob_refs,
        st.lists(texts, max_size=2),
    ),
    st.builds(AssignBatch, numbers, numbers, spans, blobs_of_bytes, blob_refs),
    st.builds(ReturnItems, numbers, spans),
    st.builds(CancelItems, numbers, spans),
    st.builds(CloseStep, numbers, st.booleans()),
    st.builds(StepRefused, numbers, texts),
    st.builds(SlotsGranted, numbers, numbers),
    st.builds(BatchesBegun, numbers, st.lists(numbers, max_size=3)),
    st.builds(
        TaskResults,
        numbers,
        spans,
        blobs_of_bytes,
        st.binary(max_size=40),
        st.integers(-1, 99),
        st.dictionaries(numbers, st.builds(TaskFailure, st.just("raised"), texts, texts), max_size=2),
        st.dictionaries(numbers, texts, max_size=2),
        blob_refs,
    ),
    st.builds(ItemsReturned, numbers, spans),
    st.just(WorkerHeartbeat()),
    st.builds(WorkerProcessDied, numbers, numbers, texts),
)
parcels = st.tuples(messages, st.lists(blobs_of_bytes, max_size=3))


def frames_of(packer: Packer, message: JobMessage, buffers=()) -> list[bytes]:
    return [b"".join(frame) for frame in packer.frames(message, buffers)]


def unpack_all(unpacker: Unpacker, frames: list[bytes]) -> list[tuple[JobMessage, list[bytes]]]:
    found = [unpacker.receive(frame) for frame in frames]
    return [plain(parcel) for parcel in found if parcel is not None]


def plain(parcel: Parcel) -> tuple[JobMessage, list[bytes]]:
    return parcel.message, [bytes(each) for each in parcel.buffers]


# --- what is sent arrives ------------------------------------------------------------------------------------------


@pytest.mark.slow
@given(st.lists(parcels, max_size=4))
def test_messages_round_trip_with_buffers(sent):
    packer, unpacker = Packer(), Unpacker(ROOM)
    frames = [frame for message, buffers in sent for frame in frames_of(packer, message, buffers)]
    assert all(len(frame) <= 1024 * 1024 for frame in frames)
    assert unpack_all(unpacker, frames) == sent


@pytest.mark.slow
@given(st.lists(parcels, max_size=3), st.lists(parcels, max_size=3), st.randoms(use_true_random=False))
def test_two_links_do_not_mix(one, other, random):
    """Their streams have the same numbers."""
    links = [(sent, Packer(), Unpacker(ROOM), []) for sent in (one, other)]
    waiting = [
        ([frame for message, buffers in sent for frame in frames_of(packer, message, buffers)], unpacker, came)
        for sent, packer, unpacker, came in links
    ]
    while waiting := [link for link in waiting if link[0]]:
        frames, unpacker, came = random.choice(waiting)
        parcel = unpacker.receive(frames.pop(0))
        if parcel is not None:
            came.append(plain(parcel))
    assert [came for _, _, _, came in links] == [one, other]


@pytest.mark.slow
@given(messages.filter(lambda each: not getattr(each, "header", b"")), parcels, st.data())
def test_small_message_interleaves_with_large(small, large, data):
    packer, unpacker = Packer(), Unpacker(ROOM)
    frames = frames_of(packer, *large)
    at = data.draw(st.integers(0, len(frames) - 1))
    frames[at:at] = frames_of(packer, small)
    assert unpack_all(unpacker, frames) == [(small, []), large]


def test_large_message_is_chunked():
    """It names many items or blobs, though its header is short."""
    numbers = list(range(0, 900_000, 3))
    blobs = [(f"{number:064x}", number) for number in range(20_000)]
    message = AssignBatch(1, 2, Span(listed=numbers), b"short", blobs)
    frames = [b"".join(frame) for frame in Packer().frames(message, [b"beside"])]
    assert max(map(len, frames)) < 1024 * 1024
    unpacker = Unpacker(ROOM)
    parcels = [parcel for frame in frames if (parcel := unpacker.receive(frame)) is not None]
    assert [(each.message, list(map(bytes, each.buffers))) for each in parcels] == [(message, [b"beside"])]
    assert not unpacker._streams


def test_oversized_message_is_not_sent(monkeypatch):
    monkeypatch.setattr(chunking, "MESSAGE_BYTES_MAX", 1000)
    message = AssignBatch(1, 2, Span(listed=list(range(0, 9000, 3))), b"")
    with pytest.raises(TransferError, match=r"AssignBatch of \d+ bytes"):
        list(Packer().frames(message))


def test_attack_missing_or_oversized_large_message(monkeypatch):
    with pytest.raises(TransferError, match="before its buffers"):
        Unpacker(ROOM).receive(bytes([LONG_MESSAGE]) + bytes(4))
    frames = [b"".join(frame) for frame in Packer().frames(AssignBatch(1, 2, Span(listed=[5] * 2 * PIECE_BYTES), b""))]
    monkeypatch.setattr(chunking, "MESSAGE_BYTES_MAX", 1000)
    unpacker = Unpacker(ROOM)
    for frame in frames[:-1]:
        unpacker.receive(frame)
    with pytest.raises(TransferError, match="more than 1000 bytes"):
        unpacker.receive(frames[-1])


def test_any_buffer_round_trips():
    given_ = memoryview(bytearray(range(200))).cast("H")
    frames = frames_of(Packer(), WorkerHeartbeat(), [given_])
    unpacker = Unpacker(ROOM)
    parcels = [parcel for frame in frames if (parcel := unpacker.receive(frame)) is not None]
    assert bytes(parcels[0].buffers[0]) == bytes(range(200))


def test_limit_applies_to_bytes_in_flight():
    packer, unpacker = Packer(), Unpacker(1000)
    for _ in range(50):
        assert len(unpack_all(unpacker, frames_of(packer, WorkerHeartbeat(), [bytes(900)]))) == 1


# --- what cannot be ------------------------------------------------------------------------------------------------


@given(st.lists(st.binary(max_size=80) | st.binary(max_size=80).map(b"\0".__add__), max_size=20))
def test_attack_random_frames(frames):
    unpacker = Unpacker(100_000)
    for frame in frames:
        with contextlib.suppress(TransferError):
            unpacker.receive(frame)


@given(parcels, st.data())
def test_attack_corrupt_frames(sent, data):
    unpacker = Unpacker(ROOM)
    for frame in frames_of(Packer(), *sent):
        damaged = bytearray(frame[: data.draw(st.integers(0, len(frame)))] if data.draw(st.booleans()) else frame)
        if damaged:
            damaged[data.draw(st.integers(0, min(40, len(damaged) - 1)))] = data.draw(st.integers(0, 255))
        with contextlib.suppress(TransferError):
            unpacker.receive(bytes(damaged))


def test_attack_a_deeply_nested_message_is_refused():
    with pytest.raises(TransferError):
        Unpacker(ROOM).receive(b"\0" + b"\x91" * 100_000)


def test_attack_exceeding_byte_limit():
    packer, unpacker = Packer(), Unpacker(1000)
    assert unpacker.receive(frames_of(packer, WorkerHeartbeat(), [bytes(600)])[0]) is None
    with pytest.raises(TransferError, match="more than 1000 bytes"):
        unpacker.receive(frames_of(packer, WorkerHeartbeat(), [bytes(600)])[0])


def test_attack_a_claimed_size_counts_at_once():
    """Memory would be reserved for it, whether the bytes come or not."""
    frame = bytes([PIECE]) + (1).to_bytes(4, "little") + (2**63).to_bytes(8, "little")
    with pytest.raises(TransferError, match="bytes under way"):
        Unpacker(ROOM).receive(frame)


def test_attack_empty_streams():
    unpacker = Unpacker(ROOM)
    piece = [bytes([PIECE]) + number.to_bytes(4, "little") + bytes(8) for number in range(STREAMS_MAX + 1)]
    for frame in piece[:-1]:
        unpacker.receive(frame)
    with pytest.raises(TransferError):
        unpacker.receive(piece[-1])


def test_attack_stream_exceeds_declared_size():
    size = PIECE_BYTES_MIN + 10
    start = bytes([PIECE]) + (1).to_bytes(4, "little") + size.to_bytes(8, "little")
    unpacker = Unpacker(ROOM)
    unpacker.receive(start + bytes(PIECE_BYTES_MIN))
    with pytest.raises(TransferError, match="longer"):
        unpacker.receive(start + bytes(11))


@pytest.mark.parametrize("size", [0, 10])
def test_attack_data_after_end_of_stream(size: int):
    start = bytes([PIECE]) + (1).to_bytes(4, "little") + size.to_bytes(8, "little")
    unpacker = Unpacker(ROOM)
    unpacker.receive(start + bytes(size))
    with pytest.raises(TransferError, match="longer"):
        unpacker.receive(start)


def test_chunks_are_written_in_place():
    data = filled(PIECE_BYTES + 70_000, 3)
    *pieces, message = frames_of(Packer(), WorkerHeartbeat(), [data])

    def unpacker_without(last_bytes):
        unpacker = Unpacker(ROOM)
        for piece in pieces:
            target = unpacker.target(memoryview(piece)[:100], len(piece) - 100)
            target.room[:] = piece[100:]
            target.filled(len(target.room) - last_bytes)
        return unpacker

    assert unpacker_without(0).receive(message).buffers == [data]
    with pytest.raises(TransferError, match="before its buffers"):  # it would show what the memory held before
        unpacker_without(1).receive(message)


def test_attack_invalid_chunk_gets_no_buffer():
    def head(size):
        return memoryview(bytes([PIECE]) + (1).to_bytes(4, "little") + size.to_bytes(8, "little") + bytes(50))

    assert Unpacker(ROOM).target(head(100_000), 99_950) is not None
    assert Unpacker(ROOM).target(head(100_000), 99_951) is None
    assert Unpacker(ROOM).target(head(100_000), 20_000) is None
    assert Unpacker(ROOM).target(head(ROOM + 1), 99_950) is None
    assert Unpacker(ROOM).target(memoryview(bytes([MESSAGE]) * 64), 99_950) is None


def test_attack_a_stream_in_tiny_pieces_is_refused():
    start = bytes([PIECE]) + (1).to_bytes(4, "little") + (ROOM // 2).to_bytes(8, "little")
    for crumb in (0, 1, PIECE_BYTES_MIN - 1):
        with pytest.raises(TransferError, match="too short"):
            Unpacker(ROOM).receive(start + bytes(crumb))


@pytest.mark.parametrize("left_out", [0, 1])
def test_a_message_before_its_buffers_is_refused(left_out):
    """One of two pieces is missing, or both."""
    frames = frames_of(Packer(), WorkerHeartbeat(), [bytes(PIECE_BYTES + 1)])
    unpacker = Unpacker(ROOM)
    for frame in frames[: 1 - left_out]:
        unpacker.receive(frame)
    assert frames[-1][0] == MESSAGE
    with pytest.raises(TransferError, match="before its buffers"):
        unpacker.receive(frames[-1])


def test_a_buffer_belongs_to_one_message():
    frames = frames_of(Packer(), WorkerHeartbeat(), [b"abc"])
    unpacker = Unpacker(ROOM)
    unpack_all(unpacker, frames)
    with pytest.raises(TransferError, match="before its buffers"):
        unpacker.receive(frames[-1])


# --- item numbers --------------------------------------------------------------------------------------------------


@given(st.lists(st.integers(0, 2**31), max_size=30) | st.builds(range, st.integers(0, 50), st.integers(0, 90)))
def test_span_round_trip(wanted):
    made = span(wanted)
    assert list(made.numbers) == list(wanted)
    assert made.sane


def test_consecutive_numbers_are_sent_as_two_numbers():
    assert span([5, 6, 7]) == span(range(5, 8)) == Span(5, 3)
    assert span([5, 7, 6]) == Span(listed=[5, 7, 6])
    assert list(span(range(0, 10, 3)).numbers) == [0, 3, 6, 9]


@pytest.mark.parametrize(
    "sent",
    [Span(0, ITEMS_MAX + 1), Span(0, -1), Span(-1, 1), Span(listed=[0] * (ITEMS_MAX + 1)), Span(listed=[3, -1])],
    ids=["many", "fewer than none", "before the first", "many listed", "listed before the first"],
)
def test_attack_invalid_spans(sent):
    assert not sent.sane


@given(parcels)
def test_a_frame_may_be_overwritten_once_it_is_received(sent):
    lending, keeping = Unpacker(ROOM), Unpacker(ROOM)
    for frame in frames_of(Packer(), *sent):
        lent = memoryview(bytearray(frame))
        parcel = lending.receive(lent)
        lent[:] = bytes(len(lent))
        assert parcel == keeping.receive(frame)
