"""The gossip service feeds the core, performs its effects, and survives any message of others."""

import os
import random
import time

import pytest

from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import MemberJoined, RecordChanged, SendGossip
from meshwit.gossip.swim import Gossip
from meshwit.peer.mesh import gossip_service
from meshwit.peer.mesh.gossip_service import GossipService, datagram_address
from meshwit.peer.mesh.peer_records import MemberProfile, encode
from meshwit.peer.transport.datagram_encryption import Sealer
from meshwit.peer.transport.datagrams import DatagramKind, Datagrams
from meshwit.peer.transport.frames import Channel
from meshwit.peer.trust.keys import verify
from tests.peer.mesh.small_peers import LinkedProfile, run_in_mesh, until
from tests.peer.trust.small_mesh import device


class Gossiping:
    """One member that gossips, and its events."""

    def __init__(self, member: LinkedProfile) -> None:
        self.member = member
        self.known: dict = {}
        self.events: list = []
        self.complaints: list = []
        self.fails = False
        self.sealer = Sealer(member.id, member.keeper.secrets, time.time_ns() // 1000, os.urandom(4))
        self.datagrams = Datagrams(self.sealer, member.keeper.is_expelled)
        core = Gossip(
            member.id,
            GossipConfig(),
            random.Random(member.name),
            member.key,
            verify,
            member.keeper.admits_profile,
            time.time_ns() // 1_000_000,
        )
        self.shell = GossipService(
            core,
            member.links,
            self.datagrams,
            lambda peer: self.known.get(peer, []),
            self._event,
            lambda peer, why: self.complaints.append((peer, why)),
        )

    def _event(self, event) -> None:
        self.events.append(event)
        if self.fails:
            raise ZeroDivisionError

    async def start(self) -> None:
        member = self.member
        await self.datagrams.start(["127.0.0.1"], member.port)
        member.to_close += [self.shell.close, self.datagrams.close]
        member.links.report_to(self)
        profile = MemberProfile(name=member.name, chain=member.keeper.chain, addresses=("127.0.0.1",), port=member.port)
        self.shell.start(encode(profile))

    def link_up(self, link) -> None:
        self.sealer.expect(link.peer, link.info.datagram_counter)
        self.shell.link_up(link)

    def link_down(self, peer, end) -> None:
        self.shell.link_down(peer, end)

    def dial_failed(self, peer, error) -> None:
        self.shell.dial_failed(peer, error)

    def alive(self) -> set:
        return {each.id for each in self.shell.gossip.alive()}

    def heard(self, topic: str) -> list[bytes]:
        return [
            event.record.payload
            for event in self.events
            if isinstance(event, RecordChanged) and event.record.topic == topic
        ]


def gossiping_mesh(tmp_path, names: str, test) -> None:
    """Runs `test(*gossiping)`: no peers are linked."""

    async def main(*members) -> None:
        made = [Gossiping(each) for each in members]
        for peer in made:
            await peer.start()
        await test(*made)

    run_in_mesh(tmp_path, names, main)


async def link(one: Gossiping, other: Gossiping) -> None:
    await one.member.links.connect(other.member.id, [other.member.address])


def test_members_exchange_records(tmp_path):
    async def test(ada, bob, cid):
        for one, other in ((ada, bob), (bob, cid)):
            one.known[other.member.id] = [other.member.address]
            await link(one, other)
        ids = {each.member.id for each in (ada, bob, cid)}
        for peer in (ada, bob, cid):
            await until(lambda each=peer: each.alive() | {each.member.id} == ids)
        ada.shell.publish("mood", b"good")
        await until(lambda: cid.heard("mood") == [b"good"])
        assert not ada.complaints + bob.complaints + cid.complaints

    gossiping_mesh(tmp_path, "ada bob cid", test)


def test_reliable_messages_queue_during_dial(tmp_path):
    async def test(ada, bob):
        ada.known[bob.member.id] = [bob.member.address]
        ada.shell.greet(bob.member.id)
        assert bob.member.id in ada.shell._dials
        await until(lambda: ada.alive() == {bob.member.id} and bob.alive() == {ada.member.id})
        assert not ada.shell._waiting and not ada.shell._dials

    gossiping_mesh(tmp_path, "ada bob", test)


def test_failed_dial_frees_queue(tmp_path):
    async def test(ada, bob):
        ada.known[bob.member.id] = [("127.0.0.1", 9)]
        for peer in (bob.member.id, device("nobody").id):
            ada.shell.greet(peer)
        await until(lambda: not ada.shell._dials)
        assert not ada.shell._waiting

    gossiping_mesh(tmp_path, "ada bob", test)


def test_messages_and_dials_that_wait_are_bounded(tmp_path, monkeypatch):
    monkeypatch.setattr(gossip_service, "DIALS_MAX", 3)

    async def test(ada):
        peers = [device(f"d{number}").id for number in range(10)]
        for peer in peers:
            ada.shell._perform([SendGossip(peer, b"x", True)] * 99)
        assert len(ada.shell._dials) == 3 and set(ada.shell._waiting) == set(peers[:3])
        assert {len(each) for each in ada.shell._waiting.values()} == {gossip_service.WAITING_MAX}
        await until(lambda: not ada.shell._dials)

    gossiping_mesh(tmp_path, "ada", test)


@pytest.mark.parametrize(
    "raw",
    [b"", b"\xc1", b"garbage", b"\x92\x01" * 50, random.Random("noise").randbytes(200)],
    ids=["empty", "invalid", "text", "nested", "noise"],
)
def test_garbage_is_reported_as_misbehaviour(tmp_path, raw):
    async def test(ada, bob):
        ada.known[bob.member.id] = [bob.member.address]
        await link(ada, bob)
        await until(lambda: bob.alive() and ada.alive())
        bob.member.links.links[ada.member.id].send(Channel.GOSSIP, raw)
        bob.datagrams.send(ada.member.address, DatagramKind.GOSSIP, raw)
        await until(lambda: len(ada.complaints) >= 2)
        assert {peer for peer, _ in ada.complaints} == {bob.member.id}
        ada.shell.publish("mood", b"good")
        await until(lambda: bob.heard("mood") == [b"good"])

    gossiping_mesh(tmp_path, "ada bob", test)


def test_callback_error_does_not_stop_gossip(tmp_path):
    async def test(ada, bob):
        ada.fails = True
        ada.known[bob.member.id] = [bob.member.address]
        await link(ada, bob)
        await until(lambda: any(isinstance(event, MemberJoined) for event in ada.events))
        await until(lambda: ada.alive() == {bob.member.id})
        bob.shell.publish("mood", b"good")
        await until(lambda: ada.heard("mood") == [b"good"])
        assert ada.shell._timer is not None

    gossiping_mesh(tmp_path, "ada bob", test)


def test_invented_senders_use_no_memory(tmp_path, monkeypatch):
    """Every holder of the secret can seal under any id."""
    monkeypatch.setattr(gossip_service, "HEARD_MAX", 50)

    async def test(ada):
        for number in range(120):
            ada.shell._from_datagram(device(f"d{number}").id, ("127.0.0.1", 9), b"garbage")
        assert len(ada.shell._heard_at) == 50

    gossiping_mesh(tmp_path, "ada", test)


def test_close_sends_goodbye_then_nothing(tmp_path):
    async def test(ada, bob):
        ada.known[bob.member.id] = [bob.member.address]
        await link(ada, bob)
        await until(lambda: bob.alive() and ada.alive())
        bob.shell.leave()
        await until(lambda: not ada.alive())
        bob.shell.close()
        before = bob.datagrams.stats().messages_out
        bob.shell.publish("mood", b"good")
        bob.shell.greet(ada.member.id)
        assert bob.datagrams.stats().messages_out == before and not bob.shell._dials

    gossiping_mesh(tmp_path, "ada bob", test)


def test_datagrams_use_link_host_and_announced_port(tmp_path):
    async def test(ada, bob):
        await link(ada, bob)
        await until(lambda: ada.member.id in bob.member.links.links)
        assert datagram_address(ada.member.links.links[bob.member.id]) == bob.member.address
        assert datagram_address(bob.member.links.links[ada.member.id]) == ada.member.address

    gossiping_mesh(tmp_path, "ada bob", test)
