"""Leader lookup: leaders are published in the directory only if members are not all linked, and found there."""

import asyncio
from types import SimpleNamespace
from typing import Any

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.jobs.remote.leader_lookup import LeaderLookup

ME, OTHER = PeerId("me"), PeerId("other")


class Shelf:
    """Records by name, as in the directory."""

    def __init__(self) -> None:
        self.published: dict[str, list[tuple[PeerId, bytes]]] = {}

    async def publish(self, kind: str, name: str, payload: bytes, ttl_s: int) -> int:
        assert kind == "job"
        self.published.setdefault(name, []).append((ME, payload))
        return 1

    async def withdraw(self, kind: str, name: str) -> None:
        self.published[name] = [each for each in self.published.get(name, []) if each[0] != ME]

    async def find(self, kind: str, name: str) -> list[Any]:
        return [SimpleNamespace(owner=owner, payload=payload) for owner, payload in self.published.get(name, [])]


def make_lookup(shelf: Shelf, needed: bool = True) -> tuple[LeaderLookup, list[PeerId]]:
    reached: list[PeerId] = []

    async def reach(peer: PeerId) -> None:
        reached.append(peer)

    def now(work: Any) -> None:
        asyncio.get_event_loop().run_until_complete(work)

    return LeaderLookup(ME, shelf, now, reach, lambda: needed), reached  # type: ignore[arg-type]


def test_a_leader_publishes_its_record_and_withdraws_it():
    shelf = Shelf()
    with asyncio.Runner() as runner:
        asyncio.set_event_loop(runner.get_loop())
        directory, _ = make_lookup(shelf)
        directory.set_leader("job", ME, 3)
        assert shelf.published == {"job": [(ME, msgspec.msgpack.encode(3))]}
        directory.set_leader("job", OTHER, 4)
        assert shelf.published == {"job": []}


def test_nothing_is_published_if_all_members_are_linked():
    shelf = Shelf()
    directory, reached = make_lookup(shelf, needed=False)
    directory.set_leader("job", ME, 1)
    asyncio.run(directory.find("job"))
    assert (shelf.published, reached) == ({}, [])


def test_latest_epoch_wins():
    shelf = Shelf()
    shelf.published["job"] = [
        (OTHER, msgspec.msgpack.encode(2)),
        (PeerId("old"), msgspec.msgpack.encode(1)),
        (PeerId("liar"), b"nonsense"),
    ]
    directory, reached = make_lookup(shelf)
    asyncio.run(directory.find("job"))
    assert reached == [OTHER]
