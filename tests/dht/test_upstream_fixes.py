"""Each fix to the upstream package, beside the bug that it prevents."""

import asyncio
import hashlib
import logging
import random

import pytest
from kademlia.node import Node
from kademlia.routing import RoutingTable
from kademlia.utils import digest
from rpcudp.exceptions import MalformedMessage

from meshwit.dht.keys import Key, key_of
from meshwit.dht.routing import Contact, ExactRoutingTable
from simulations.virtual_loop import DatagramNetwork, run_virtually
from tests.dht.mesh import Mesh, play
from tests.dht.upstream import UpstreamPeer

logging.getLogger("rpcudp.protocol").setLevel(logging.CRITICAL)
logging.getLogger("kademlia").setLevel(logging.CRITICAL)


def ids(count: int, seed: str) -> list[bytes]:
    return [hashlib.sha1(f"{seed} {number}".encode()).digest() for number in range(count)]


def xor(key: bytes, mask: int) -> bytes:
    return (int.from_bytes(key) ^ mask).to_bytes(20)


# --- neighbours --------------------------------------------------------------------------------------------------


def test_fixes_wrong_neighbours():
    """The package takes the first k nodes that it meets in the buckets."""
    me, *others = ids(300, "neighbours")
    targets = ids(50, "targets")

    async def asked() -> tuple[int, int]:
        theirs = RoutingTable(None, 8, Node(me))
        theirs.protocol = type("Silent", (), {"call_ping": staticmethod(lambda node: asyncio.sleep(0))})()
        ours = ExactRoutingTable(8, Contact(me), lambda: 0.0, lambda node: None, 3600)
        for node_id in others:
            theirs.add_contact(Node(node_id, "h", 1))
            ours.add_contact(Contact(node_id))
        await asyncio.sleep(0)
        wrong = [0, 0]
        for target in map(Node, targets):
            for index, table in enumerate((theirs, ours)):
                known = [node for bucket in table.buckets for node in bucket.get_nodes()]
                closest = sorted(known, key=target.distance_to)[:8]
                reported = table.find_neighbors(target)
                wrong[index] += [each.id for each in reported] != [each.id for each in closest]
        return wrong[0], wrong[1]

    theirs, ours = asyncio.run(asked())
    assert theirs > 0
    assert ours == 0


def test_upstream_misplaces_boundary_id():
    """The package's ranges are one too long: it puts the middle id on one side, and looks for it on the other."""
    boundary = 2**159
    theirs = RoutingTable(None, 2, Node(bytes(20)))
    theirs.add_contact(Node(boundary.to_bytes(20), "h", 1))
    theirs.split_bucket(0)
    assert theirs.is_new_node(Node(boundary.to_bytes(20)))
    ours = ExactRoutingTable(2, Contact(bytes(20)), lambda: 0.0, lambda node: None, 3600)
    for number in (boundary, boundary - 1):
        ours.add_contact(Contact(number.to_bytes(20)))
    ours.split_bucket(0)
    assert not any(ours.is_new_node(Contact(number.to_bytes(20))) for number in (boundary, boundary - 1))


# --- handover ----------------------------------------------------------------------------------------------------


def test_upstream_skips_closest_newcomer():
    """The package hashes the key again, and compares distances to that."""

    async def handed() -> bool:
        network = DatagramNetwork(random.Random(1))
        for number in range(100):
            key = hashlib.sha1(f"key {number}".encode()).digest()
            holder_id, other_id = xor(key, 2), xor(key, 1 << 150)
            hashed = Node(digest(key))
            if Node(other_id).distance_to(hashed) < Node(holder_id).distance_to(hashed):
                break
        holder = UpstreamPeer(network, 1, holder_id)
        newcomer = UpstreamPeer(network, 2, xor(key, 1))
        holder.server.storage[key] = "value"
        holder.protocol.router.add_contact(Node(other_id, "10.1.0.3", 7000))
        await newcomer.protocol.ping(holder.address, newcomer.server.node.id)
        await asyncio.sleep(20)
        return newcomer.server.storage.get(key) is not None

    assert not run_virtually(handed())


def test_fixes_handover_to_closest_newcomer():
    async def story(mesh: Mesh):
        holder, owner = mesh.add("holder"), mesh.add("owner")
        number = next(each for each in range(1000) if closest_is(mesh, holder, f"job:{each}", owner))
        key = key_of(f"job:{number}")
        holder.directory.storage.store(key, owner.record(f"job:{number}"), 0)
        newcomer = mesh.add("newcomer")
        await newcomer.directory.join([(holder.id, holder.address)])
        await asyncio.sleep(1)
        assert newcomer.directory.storage.owners(key) == 1

    def closest_is(mesh: Mesh, holder, topic: str, other) -> bool:
        target = Node(key_of(topic))
        return holder.contact.distance_to(target) < other.contact.distance_to(target)

    play(story, Mesh())


def test_only_the_closest_hands_over_and_only_once():
    """Without this rule each of k holders stores everything at every node that it meets, again at every message."""

    async def story(mesh: Mesh):
        peers = await mesh.grow(10)
        topic = "job:j"
        key = Key(key_of(topic))
        for peer in peers:
            peer.directory.storage.store(key, peers[0].record(topic), 0)
        newcomer = mesh.add()
        await newcomer.directory.join([(peers[0].id, peers[0].address)])
        for peer in peers:
            await peer.directory.protocol.ping(newcomer.contact)
        await asyncio.sleep(1)
        assert sum(b"store" in each[:40] for each in newcomer.seen) <= 1
        assert newcomer.directory.storage.owners(key) == 1

    play(story, Mesh())


# --- the dead and the lossy ----------------------------------------------------------------------------------------


def test_fixes_slow_dead_node_timeout():
    async def theirs() -> float:
        network = DatagramNetwork(random.Random(1))
        peer = UpstreamPeer(network, 1, ids(1, "a")[0])
        await peer.protocol.call_ping(Node(ids(1, "b")[0], "10.1.0.9", 7000))
        return asyncio.get_running_loop().time()

    async def ours(mesh: Mesh):
        one, dead = mesh.add(), mesh.add()
        mesh.kill(dead)
        assert await one.directory.protocol.ping(dead.contact) is None
        assert asyncio.get_running_loop().time() == pytest.approx(1.2)
        assert one.directory.protocol.shunned.holds(dead.contact, 1.3)

    assert run_virtually(theirs()) == pytest.approx(5)
    play(ours, Mesh())


def test_fixes_missing_retransmission():
    def bound(answered: list[bool]) -> float:
        return sum(answered) / len(answered)

    async def theirs() -> list[bool]:
        network = DatagramNetwork(random.Random(1), loss=0.2)
        one, two = (UpstreamPeer(network, number, each) for number, each in enumerate(ids(2, "c")))
        return [(await one.protocol.call_ping(Node(two.server.node.id, *two.address)))[0] for _ in range(100)]

    async def ours(mesh: Mesh):
        one, two = mesh.add(), mesh.add()
        answers = [await one.directory.protocol.ping(two.contact) is not None for _ in range(100)]
        assert bound(answers) > 0.9

    assert bound(run_virtually(theirs())) < 0.8
    play(ours, Mesh(loss=0.2))


def test_fixes_unconditional_store_success():
    async def theirs() -> object:
        network = DatagramNetwork(random.Random(1))
        one, two = (UpstreamPeer(network, number, each) for number, each in enumerate(ids(2, "d")))
        one.protocol.router.add_contact(Node(two.server.node.id, *two.address))
        delivered: list[str] = []

        def kill_at_store(note: str) -> None:
            delivered.append(note)
            if len(delivered) == 2:
                network.kill(two.address)

        network.note = kill_at_store
        return await one.server.set("key", "value")

    async def ours(mesh: Mesh):
        peers = await mesh.grow(2)

        def refuse(note: str) -> None:
            if b"find_node".hex() in note:
                mesh.outsiders.add(peers[0].id)

        mesh.network.note = refuse
        assert await peers[0].directory.publish("job", "j", b"1") == 0

    assert run_virtually(theirs()) is True
    play(ours, Mesh())


def test_fixes_failure_when_all_contacts_are_dead():
    async def theirs() -> None:
        peer = UpstreamPeer(DatagramNetwork(random.Random(1)), 1, ids(1, "e")[0])
        peer.protocol.router.add_contact(Node(ids(1, "f")[0], "10.1.0.9", 7000))
        await peer.server.set("key", "value")

    async def ours(mesh: Mesh):
        peers = await mesh.grow(2)
        mesh.kill(peers[0])
        assert await peers[1].directory.publish("job", "j", b"1") == 1

    with pytest.raises(ValueError, match="max"):
        run_virtually(theirs())
    play(ours, Mesh())


def test_upstream_stays_isolated_after_lost_ping():
    async def theirs() -> int:
        network = DatagramNetwork(random.Random(1))
        one, two = (UpstreamPeer(network, number, each) for number, each in enumerate(ids(2, "g")))
        network.block(two.address)
        joining = asyncio.create_task(one.server.bootstrap([two.address]))
        await asyncio.sleep(1)
        network.block(two.address, False)
        await joining
        await asyncio.sleep(3600)
        return len(one.server.bootstrappable_neighbors())

    assert run_virtually(theirs()) == 0


# --- what others send ------------------------------------------------------------------------------------------------


def test_fixes_unauthenticated_sender():
    async def theirs() -> object:
        network = DatagramNetwork(random.Random(1))
        one = UpstreamPeer(network, 1, ids(1, "h")[0])
        one.protocol.datagram_received(bytes(21) + b"\x92\xa4ping\x91\xc4\x14" + ids(1, "victim")[0], ("10.6.6.6", 6))
        await asyncio.sleep(1)
        return [each.ip for each in one.protocol.router.find_neighbors(Node(bytes(20)))]

    async def ours(mesh: Mesh):
        one, victim, liar = mesh.add(), mesh.add("victim"), mesh.add("liar")
        liar.send(one.address, bytes(21) + b"\x92\xa4ping\x91\xc4\x14" + victim.contact.id)
        await asyncio.sleep(1)
        assert one.directory.protocol.dropped["false id"] == 1
        assert one.directory.neighbours(5) == []

    assert run_virtually(theirs()) == ["10.6.6.6"]
    play(ours, Mesh())


def test_upstream_raises_on_malformed_datagrams():
    async def theirs() -> None:
        one = UpstreamPeer(DatagramNetwork(random.Random(1)), 1, ids(1, "i")[0])
        await one.protocol._accept_request(bytes(20), "nonsense", ("10.6.6.6", 6))

    with pytest.raises(MalformedMessage):
        run_virtually(theirs())


def test_fixes_unvalidated_store():
    async def theirs() -> object:
        one = UpstreamPeer(DatagramNetwork(random.Random(1)), 1, ids(1, "j")[0])
        one.protocol.rpc_store(("10.6.6.6", 6), ids(1, "k")[0], bytes(20), "x" * 100_000)
        value = one.server.storage.get(bytes(20))
        await asyncio.sleep(10)
        return value

    assert run_virtually(theirs()) == "x" * 100_000
