"""Outsiders and boards against real peers."""

import asyncio
import math
import os
import time
from contextlib import AsyncExitStack

import msgspec
import pytest
from msgspec.structs import replace

from meshwit.model.outsiders import LendingOffer, outsider_id
from meshwit.model.signed_records import sign_record
from meshwit.peer.bulletin.replica import BucketRequest, PostedRecords
from meshwit.peer.control.api import PeerError
from meshwit.peer.exchange.board import server
from meshwit.peer.exchange.board.messages import PostOffer
from meshwit.peer.exchange.board.offer_table import network_of
from meshwit.peer.exchange.board.offers import LIFETIME_S, sign_offer
from meshwit.peer.exchange.contact import contacts as contacts_module
from meshwit.peer.exchange.contact import lender_search
from meshwit.peer.exchange.contact.outside_links import ContactStatus
from meshwit.peer.exchange.contact.pairing_tokens import read_pairing_token
from meshwit.peer.exchange.contact.settings import BoardAddress, Partner, PartyBlock, PartySeed
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import LinkError
from meshwit.peer.transport.nat.messages import AskDial, AskDialBack, PathRequest
from tests.exchange.meshes import commands, contacts, find_lenders, member, meshes, pair, use_board
from tests.exchange.strangers import OFFER, fresh_key, post_from, signed_offer, stranger_at
from tests.exchange.test_finding_lenders import no_errors_logged, send  # noqa: F401

pytestmark = pytest.mark.processes

long = pytest.mark.long


def contact_with(device, other):
    return contacts(device).links.linked[outsider_id(other.id)]


async def call_through(board, caller, target):
    return await contacts(caller).links.call(
        contacts(caller).places.searches[board.id].board, target.id, contacts(target).party
    )


def move_to_other_network(board, device) -> None:
    """All test peers connect from loopback."""
    table = contacts(board).places.hosted.table
    table.remove(device)
    table.add(device, "elsewhere")


def invalid_offers(key, victim):
    valid = signed_offer(key=key)
    return [
        replace(valid, payload=signed_offer(LendingOffer(999), key=key).payload),
        replace(signed_offer(key=key, age_s=LIFETIME_S + 1), expires_at=valid.expires_at),
        signed_offer(key=key, age_s=LIFETIME_S + 1),
        signed_offer(key=key, age_s=-86_400),
        sign_offer(key, contacts(victim).proof(), OFFER, time.time()),
        signed_offer(LendingOffer(-1), key=key),
        signed_offer(LendingOffer(1, hours="\x1b[2J"), key=key),
        signed_offer(LendingOffer(1, capabilities={"cores": math.nan}), key=key),
        signed_offer(LendingOffer(1, capabilities={str(n): "x" * 200 for n in range(50)}), key=key),
    ]


def test_attack_an_outsider_acts_as_a_member(in_lab):
    async def test(lab):
        victim, mallory = await meshes(lab, "victim mallory", person="Somebody")
        heard = []
        for channel in Channel:
            if channel not in (Channel.CONTACT, Channel.CREDIT):
                contacts(mallory).links._links.on_message(channel, lambda _, payload: heard.append(payload))
        await pair(victim, mallory)
        contacts(victim).offer(OFFER, public=False)
        await find_lenders(mallory, victim)
        link, parts = contact_with(mallory, victim).link, victim.peer.parts
        forged = PostedRecords([sign_record(mallory.peer.parts.keeper.signer, "job:forged", 1, b"\x01")])
        for message in (forged, *(BucketRequest(bucket, []) for bucket in range(256))):
            link.send(Channel.BULLETIN, msgspec.msgpack.encode(message))
        for channel in (Channel.GOSSIP, Channel.MEMBERSHIP, Channel.DIRECTORY, Channel.DEVICE, Channel.CONTACT):
            link.send(channel, os.urandom(100))
        second = await member(lab, victim, "second")
        parts.keeper.renew_secret()
        await send(mallory, victim)
        await send(victim, mallory)

        assert heard == [] and not parts.bulletin.replica.has("job:forged")
        assert victim.linked() == {second.id} and mallory.id not in parts.gossip.members
        shown, membership = msgspec.msgpack.encode(link.info), parts.keeper.membership
        for secret in (b"victim", b"Somebody", b"127.0.0.1", membership.mesh_key, membership.mesh.encode()):
            assert secret not in shown
        with pytest.raises(LinkError, match="another mesh"):
            await contacts(victim).links._links.connect(second.id, [("127.0.0.1", second.port)])
        contact_with(mallory, victim).send(ContactStatus(LendingOffer(2**40)))
        await lab.until(lambda: link.ended, "a malformed offer ends the link")

    in_lab(test)


@long
def test_attack_an_outsider_or_board_names_an_address_to_dial(in_lab):
    async def test(lab):
        victim, mallory = await meshes(lab, "victim mallory")
        dialled = []
        async with await asyncio.start_server(lambda _, writer: dialled.append(writer.close()), "127.0.0.1") as bait:
            address = bait.sockets[0].getsockname()
            as_lender, as_board = contacts(mallory).links._links, contacts(mallory).places.hosted._links
            info = replace(as_lender._handshakes._info(), addresses=(address,))
            as_lender._handshakes._info = as_board._handshakes._info = lambda: info
            await use_board(mallory, mallory, victim)
            contacts(mallory).offer(OFFER, public=True)
            for _ in range(2):
                await find_lenders(victim, mallory)
                link = contact_with(victim, mallory).link
                assert link.info.addresses == (address,)
                own = [each.links[victim.id] for each in (as_lender, as_board)]
                for connection in own:
                    for question in (AskDialBack(address[1]), AskDial()):
                        connection.send(Channel.NETWORK, msgspec.msgpack.encode(PathRequest(1, question)))
                await send(mallory, victim)
                for connection in own:
                    connection.close(goodbye=False)
                await lab.until(lambda link=link: link.ended, "the link ends")
        assert not dialled

    in_lab(test)


@long
def test_attack_pairing_with_a_guessed_used_or_expired_token(in_lab):
    async def test(lab):
        victim, friend, mallory = await meshes(lab, "victim friend mallory")
        used, expired, unused = [read_pairing_token((await commands(victim).invite()).token, 0) for _ in range(3)]
        await commands(friend).pair(str(used))
        settings = contacts(victim).settings
        settings.set_tokens([replace(settings.tokens[0], expires_at=1), settings.tokens[1]])
        for refusal in ("not admitted", "refused the token"):
            for token in (used, expired, replace(unused, seed=bytes(32))):
                with pytest.raises(PeerError, match=refusal):
                    await commands(mallory).pair(str(token))
            await use_board(victim, victim)
            contacts(victim).offer(OFFER, public=True)
        assert list(settings.partners) == [contacts(friend).party] and not contacts(mallory).has_sources

    in_lab(test)


@long
def test_attack_a_stranger_calls_uninvited(in_lab):
    async def test(lab):
        board, victim, mallory = await meshes(lab, "board victim mallory")
        async with stranger_at(board) as (_, client):
            with pytest.raises(LinkError, match="closed the connection"):
                await client.search()
        await pair(board, victim)
        async with stranger_at(board, contacts(victim).proof()) as (_, client):
            with pytest.raises(LinkError, match="invalid"):
                await client.search()
        await use_board(board, mallory)
        linked, postings = [], contacts(board).places.hosted.table.postings
        contacts(victim).on_link.append(lambda outsider, _: linked.append(outsider))
        contacts(mallory).seek(True)

        async def ask_for_offer():
            contact = await call_through(board, mallory, victim)
            await contact.wait_until(lambda: contact.status)

        async def assert_refused(*, public):
            contacts(victim).offer(OFFER, public=public)
            await lab.until(lambda: victim.id in postings, "it has posted")
            with pytest.raises(LinkError):
                await ask_for_offer()
            assert not linked

        await assert_refused(public=True)  # its mesh has not added the partner's board
        await assert_refused(public=False)
        await use_board(board, victim)
        await assert_refused(public=False)
        assert postings[victim.id].offer is None
        contacts(victim).block(contacts(mallory).party, "")
        await assert_refused(public=True)
        await commands(victim).unblock(contacts(mallory).party)
        contacts(victim).seek(True)
        (await call_through(board, mallory, victim)).send(ContactStatus(OFFER))
        await send(mallory, victim)
        assert linked and not contacts(victim).lenders

    in_lab(test)


@long
def test_attack_posting_forged_expired_or_foreign_offers(in_lab):
    async def test(lab):
        (board,) = await meshes(lab, "board")
        await use_board(board, board)
        async with stranger_at(board) as (key, client):
            for record in (*invalid_offers(key, board), signed_offer()):
                with pytest.raises(LinkError, match=r"offer|signature"):
                    await client.ask(PostOffer(record))
            for slots in (1, 2):
                await client.ask(PostOffer(signed_offer(LendingOffer(slots), key=key)))
            assert [each.offer.slots for each in await client.search()] == [2]
            assert not contacts(board).places.hosted.table.current(time.time() + LIFETIME_S + 1)

    in_lab(test)


@long
def test_attack_a_board_forges_replays_and_misdirects(in_lab):
    async def test(lab):
        board, borrower, lender, mallory = await meshes(lab, "board borrower lender mallory")
        await use_board(board, borrower, lender, mallory)
        hosted = contacts(board).places.hosted
        for device in (lender, mallory):
            contacts(device).offer(OFFER, public=True)
        await lab.until(lambda: len(hosted.table.postings) == 2, "both have posted")
        results = [*invalid_offers(mallory.peer.parts.keeper.signer, lender), hosted.table.postings[lender.id].record]
        hosted._search = lambda _: asyncio.sleep(0, results)
        contacts(lender).offer(replace(OFFER, slots=1), public=True)
        assert [each.device for each in (await commands(borrower).search()).offers] == [lender.id]
        assert not (await commands(borrower).search("cores > 8")).offers

        honest = hosted._call
        hosted._call = lambda caller, network, _: honest(caller, network, mallory.id)
        contacts(borrower).seek(True)
        with pytest.raises(LinkError, match="another peer answers"):
            await call_through(board, borrower, lender)
        hosted._call = honest
        await find_lenders(borrower, lender)
        assert [offer.slots for _, offer in contacts(borrower).lenders.values()] == [1]

    in_lab(test)


@long
def test_attack_a_board_reads_what_it_relays(in_lab):
    async def test(lab):
        board, borrower, lender = await meshes(lab, "board borrower lender")
        loop, copied = asyncio.get_running_loop(), bytearray()
        send_all = loop.sock_sendall
        loop.sock_sendall = lambda sock, data: copied.extend(data) or send_all(sock, data)
        await use_board(board, borrower, lender)
        contacts(lender).offer(OFFER, public=True)
        await find_lenders(borrower, lender)
        await send(borrower, lender, b"only for the lender " * 10_000)
        assert len(copied) >= commands(board).view().hosted.relayed_bytes > 150_000
        assert b"only for the lender" not in copied

    in_lab(test)


@long
def test_attack_crowding_a_board_with_fresh_keys(in_lab, monkeypatch):
    async def test(lab):
        (board,) = await meshes(lab, "board")
        await use_board(board, devices=4, circuits=8)
        async with AsyncExitStack() as stack:
            *crowd, (_, extra), (key, honest) = [await stack.enter_async_context(stranger_at(board)) for _ in range(6)]
            for _, client in crowd:
                await client.search()
            with pytest.raises(LinkError, match="full"):
                await extra.search()
            monkeypatch.setattr(server, "network_of", lambda _: "elsewhere")
            await honest.ask(PostOffer(signed_offer(key=key)))
            await lab.until(lambda: sum(each.is_connected for _, each in crowd) == 3, "one gives way")

            calls = [client.ask(server.CallDevice(key.id)) for _, client in crowd[:3]]
            assert (
                sum(isinstance(each, LinkError) for each in await asyncio.gather(*calls, return_exceptions=True)) == 1
            )
            assert (await honest.ask(server.CallDevice(crowd[0][0].id))).ticket

            for number in range(500):
                post_from(board, network_of(f"2001:db8:0:{number:x}::1"), signed_offer())
            flood = asyncio.gather(*(crowd[0][1].search("false_claim") for _ in range(90)), return_exceptions=True)
            for _ in range(5):
                assert key.id in [each.record.owner for each in (await honest.search())[:2]]
            assert any("too many" in str(each) for each in await flood)

    in_lab(test)


@long
def test_attack_exhausting_borrower_or_lender_slots(in_lab, monkeypatch):
    monkeypatch.setattr(lender_search, "STRANGER_LENDERS_MAX", 1)
    monkeypatch.setattr(contacts_module, "LINKS_MAX", 2)

    async def test(lab):
        board, borrower, lender, first, second = await meshes(lab, "board borrower lender first second")
        await use_board(board, borrower, lender, first, second)
        table = contacts(board).places.hosted.table
        contacts(first).offer(OFFER, public=True)
        await find_lenders(borrower, first)
        contacts(second).offer(OFFER, public=True)
        contacts(lender).offer(LendingOffer(0), public=True)
        await lab.until(lambda: len(table.postings) == 3, "all have posted")
        crowd = [await call_through(board, each, lender) for each in (first, second)]
        for device in (lender, borrower):
            move_to_other_network(board, device.id)
        contacts(lender).offer(OFFER, public=True)
        await find_lenders(borrower, first, lender)
        await lab.until(lambda: crowd[0].link.ended, "one caller gives way")

    in_lab(test)


@long
def test_attack_changing_partners_and_blocks_without_the_role(in_lab):
    async def test(lab):
        (admin,) = await meshes(lab, "admin")
        mallory, guest = await member(lab, admin, "mallory", "member"), await member(lab, admin, "guest", "guest")
        await use_board(admin, admin)
        await commands(admin).block("a" * 16)
        with pytest.raises(PeerError, match="may not"):
            await commands(mallory).invite()
        party, settings, stranger = contacts(admin).party, contacts(admin).settings, fresh_key().id
        forged = contacts(mallory).settings
        forged.put("key", "", PartySeed(bytes(32)))
        forged.put("partner", stranger, Partner("x", ()))
        forged.put("board", stranger, BoardAddress(stranger, (("127.0.0.1", mallory.port),)))
        forged.put("block", "a" * 16, None)
        await mallory.peer.parts.bulletin.publish(f"exchange:block:{'d' * 16}", {"at": 1e300, "value": PartyBlock("")})
        contacts(mallory).block("b" * 16, "wrong results")
        contacts(guest).block("c" * 16, "wrong results")
        replica = admin.peer.parts.bulletin.replica
        await lab.until(lambda: all(replica.has(f"exchange:block:{each * 16}") for each in "bcd"), "all has arrived")
        assert (contacts(admin).party, settings.partners, list(settings.boards)) == (party, {}, [admin.id])
        assert settings.blocks.keys() == {"a" * 16, "b" * 16} and contacts(guest).is_blocked("c" * 16)

    in_lab(test)
