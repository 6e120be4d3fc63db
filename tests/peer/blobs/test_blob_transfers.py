"""The transfer of blobs in virtual time: how little the first holder uploads, and what goes wrong."""

import random

import msgspec
import pytest
from blob_swarm import CHUNK_BYTES, SETTINGS, Swarm, blob_bytes, copies, have_all, manifest_of, peer
from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.peer.blobs import effects
from meshwit.peer.blobs.manifest import Manifest, content_hash
from meshwit.peer.blobs.messages import (
    AskBlob,
    AskHashes,
    Chunk,
    Got,
    HasChunks,
    Hashes,
    RefuseChunks,
    WantChunks,
    decode,
    encode,
)
from meshwit.peer.blobs.transfers import BlobTransfers

HASH = content_hash(b"some blob")


@pytest.mark.sample(1)
@pytest.mark.parametrize("chunks", [1, 4, 16, 128])
def test_many_fetchers_spare_first_holder(chunks):
    swarm = Swarm()
    holder = swarm.add(0)
    data = blob_bytes(chunks)
    hash = holder.hold(data)
    fetchers = [swarm.add(number) for number in range(1, 21)]
    for fetcher in fetchers:
        fetcher.fetch(hash, len(data), holder)
    swarm.run(have_all(hash, fetchers))
    assert copies(hash, holder) <= 2.5
    assert all(each.blobs[hash] == data for each in fetchers)
    assert swarm.now < 2 * chunks / 40 + 3
    assert not any(each.accused for each in swarm.peers.values())


def test_staggered_fetchers_share_chunks():
    swarm = Swarm()
    holder = swarm.add(0)
    data = blob_bytes(64)
    hash = holder.hold(data)
    fetchers = [swarm.add(number) for number in range(1, 9)]
    for number, fetcher in enumerate(fetchers):
        swarm.at(number * 0.4, lambda each=fetcher: each.fetch(hash, len(data), holder))
    swarm.run(have_all(hash, fetchers))
    assert copies(hash, holder) <= 2.5


@pytest.mark.slow
def test_slow_uplinks_are_not_penalized():
    """At 4 chunks a second for all, chunks come later than the patience: some come twice."""
    swarm = Swarm()
    holder = swarm.add(0, 4)
    data = blob_bytes(32)
    hash = holder.hold(data)
    fetchers = [swarm.add(number, 4) for number in range(1, 11)]
    for fetcher in fetchers:
        fetcher.fetch(hash, len(data), holder)
    swarm.run(have_all(hash, fetchers))
    assert copies(hash, holder) <= 2.5
    assert not any(each.accused for each in swarm.peers.values())


def test_the_same_seeds_give_the_same_run():
    def run():
        swarm = Swarm()
        holder = swarm.add(0)
        data = blob_bytes(32)
        hash = holder.hold(data)
        fetchers = [swarm.add(number) for number in range(1, 6)]
        for fetcher in fetchers:
            fetcher.fetch(hash, len(data), holder)
        swarm.run(have_all(hash, fetchers))
        return swarm.now, swarm.messages, [each.uploaded for each in fetchers]

    assert run() == run()


def test_corrupt_chunk_is_refetched_and_sender_reported():
    swarm = Swarm()
    good, bad, fetcher = swarm.add(0), swarm.add(1), swarm.add(2)
    data = blob_bytes(32)
    hash = good.hold(data)
    bad.hold(data)
    bad.spoil = lambda chunk: msgspec.structs.replace(chunk, data=bytes(len(chunk.data)))
    fetcher.fetch(hash, len(data), bad, good)
    swarm.run(have_all(hash, [fetcher]))
    assert {who for who, _ in fetcher.accused} == {bad.id}
    assert fetcher.blobs[hash] == data


def test_false_manifest_drops_only_its_source():
    swarm = Swarm()
    liar, good, fetcher = swarm.add(0), swarm.add(1), swarm.add(2)
    data = blob_bytes(16)
    hash = good.hold(data)
    false = bytes(reversed(data))
    liar.blobs[hash], liar.manifests[hash] = false, manifest_of(false)
    fetcher.fetch(hash, len(data), liar)
    swarm.at(0.1, lambda: fetcher.perform(fetcher.core.add_sources(hash, [good.id], swarm.now)))
    swarm.run(have_all(hash, [fetcher]))
    assert {who for who, _ in fetcher.accused} == {liar.id}
    assert fetcher.blobs[hash] == data


def test_false_manifest_from_only_source_fails():
    swarm = Swarm()
    liar, fetcher = swarm.add(0), swarm.add(1)
    data = blob_bytes(16)
    hash = content_hash(data)
    false = bytes(reversed(data))
    liar.blobs[hash], liar.manifests[hash] = false, manifest_of(false)
    fetcher.fetch(hash, len(data), liar)
    swarm.run(lambda: hash in fetcher.failed)
    assert "not available" in fetcher.failed[hash]
    assert hash not in fetcher.parts


@pytest.mark.parametrize("noticed", [True, False])
def test_dead_source_is_replaced(noticed):
    swarm = Swarm()
    first, second, fetcher = swarm.add(0), swarm.add(1), swarm.add(2)
    data = blob_bytes(64)
    hash = first.hold(data)
    second.hold(data)
    fetcher.fetch(hash, len(data), first, second)
    swarm.at(0.5, lambda: swarm.die(first, noticed))
    swarm.run(have_all(hash, [fetcher]))
    assert second.uploaded[hash] >= 32
    assert fetcher.accused == []


def test_fetchers_complete_without_first_holder():
    swarm = Swarm()
    holder = swarm.add(0)
    data = blob_bytes(64)
    hash = holder.hold(data)
    fetchers = [swarm.add(number) for number in range(1, 6)]
    for fetcher in fetchers:
        fetcher.fetch(hash, len(data), holder)
    swarm.run(lambda: len({i for each in fetchers for i in each.parts.get(hash, (0, {}))[1]}) == 64)
    swarm.die(holder)
    swarm.run(have_all(hash, fetchers))


def test_fetch_resumes():
    swarm = Swarm()
    holder, fetcher = swarm.add(0), swarm.add(1)
    data = blob_bytes(64)
    hash = holder.hold(data)
    fetcher.fetch(hash, len(data), holder)
    swarm.run(lambda: len(fetcher.parts.get(hash, (0, ()))[1]) >= 40)
    fetcher.core = BlobTransfers(random.Random(9), lambda other: swarm.linked(fetcher.id, other), SETTINGS)
    before = holder.uploaded[hash]
    fetcher.fetch(hash, len(data), holder)
    swarm.run(have_all(hash, [fetcher]))
    in_flight = 2
    assert holder.uploaded[hash] - before <= 24 + in_flight


def test_sources_without_blob_are_named():
    swarm = Swarm()
    other, fetcher = swarm.add(0), swarm.add(1)
    fetcher.fetch(HASH, 5000, other)
    swarm.run(lambda: HASH in fetcher.failed, limit_s=1)
    assert "does not have it" in fetcher.failed[HASH]


def test_fetch_fails_when_all_sources_are_silent():
    swarm = Swarm()
    other, fetcher = swarm.add(0), swarm.add(1)
    other.alive = False
    fetcher.fetch(HASH, 5000, other)
    swarm.run(lambda: HASH in fetcher.failed, limit_s=60)
    assert "answers" in fetcher.failed[HASH]


def test_an_empty_blob_is_fetched():
    swarm = Swarm()
    holder, fetcher = swarm.add(0), swarm.add(1)
    hash = holder.hold(b"")
    fetcher.fetch(hash, 0, holder)
    swarm.run(have_all(hash, [fetcher]))


def test_unsolicited_chunk_is_misbehaviour():
    core = BlobTransfers(random.Random(1), lambda _: True, SETTINGS)
    reported = core.receive(peer(1), encode(Chunk(HASH, 0, b"x")), 0.0)
    assert [type(each) for each in reported] == [effects.SourceMisbehaved]


HASHES = st.sampled_from([HASH, content_hash(b"other")])
RAW = st.binary(min_size=20, max_size=20)
MESSAGES = st.one_of(
    st.builds(AskBlob, HASHES, st.integers(0, 6000)),
    st.builds(
        HasChunks,
        HASHES,
        st.sampled_from([5000, 1]),
        st.booleans(),
        st.binary(max_size=32),
        st.binary(max_size=3),
        st.lists(RAW, max_size=3),
    ),
    st.builds(AskHashes, HASHES, st.integers(0, 9)),
    st.builds(Hashes, HASHES, st.integers(0, 9), st.binary(max_size=200)),
    st.builds(WantChunks, HASHES, st.lists(st.integers(0, 9), max_size=5), st.booleans()),
    st.builds(Chunk, HASHES, st.integers(0, 9), st.binary(max_size=CHUNK_BYTES)),
    st.builds(
        RefuseChunks,
        HASHES,
        st.lists(st.integers(0, 9), max_size=5),
        st.integers(0, 9),
        st.one_of(st.just(b""), RAW),
        st.integers(0, 9),
    ),
    st.builds(Got, HASHES, st.lists(st.integers(0, 9), max_size=5)),
)


@given(st.binary(max_size=300))
def test_random_bytes_never_raise(raw):
    core = BlobTransfers(random.Random(1), lambda _: True, SETTINGS)
    core.fetch(HASH, 5000, [peer(1)], 0.0)
    core.receive(peer(1), raw, 0.1)
    assert decode(raw) is None or isinstance(decode(raw), msgspec.Struct)


@pytest.mark.slow
@settings(max_examples=150)
@given(st.lists(st.tuples(st.integers(1, 3), MESSAGES), max_size=25))
def test_no_order_of_messages_raises(dialogue):
    """Also none that an honest peer would send: 1 holds both blobs' names, 2 and 3 are anybody."""
    data = bytes(5000)
    true = manifest_of(data)
    core = BlobTransfers(random.Random(1), lambda _: True, SETTINGS)
    core.fetch(HASH, 5000, [peer(1), peer(2)], 0.0, (true, [0]))
    core.receive(peer(1), encode(HasChunks(HASH, 5000, True, true.digest)), 0.0)
    now = 0.0
    for number, message in dialogue:
        now += 0.7
        pending = core.receive(peer(number), encode(message), now) + core.tick(now)
        while pending:
            match pending.pop():
                case effects.KeepChunk(hash, index):
                    pending += core.on_chunk_stored(hash, index, effects.KeepOutcome.CORRUPT, now)
                case effects.GiveChunk(to, hash, index):
                    pending += core.on_chunk_sent(to, hash, index, effects.GiveOutcome.GIVEN, now)
                case effects.LookUp(hash):
                    pending += core.on_lookup(hash, Manifest(5000, true.hashes, CHUNK_BYTES), now)
                case effects.CheckWhole(hash):
                    pending += core.on_blob_checked(hash, False, now)
                case _:
                    pass
