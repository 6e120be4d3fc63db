"""Pairing and boards, between real peers."""

import json
import logging

import pytest

from meshwit.model.outsiders import LendingOffer, outsider_id
from meshwit.peer.control.api import PeerError
from meshwit.peer.exchange.contact import contacts as contacts_module
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import LinkError
from tests.exchange.meshes import (
    call,
    commands,
    contacts,
    find_lenders,
    member,
    meshes,
    pair,
    paired_sites,
    sites_with_board,
    use_board,
)
from tests.exchange.strangers import OFFER
from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.sandboxes import sandbox_of

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def no_errors_logged(caplog):
    yield
    assert not [each for each in caplog.get_records("call") if each.levelno >= logging.ERROR]


async def send(sender, receiver, payload=b"hello"):
    received = []
    contacts(receiver).on_frame(Channel.CREDIT, lambda outsider, frame: received.append((outsider.party, bytes(frame))))
    contacts(sender).links.linked[outsider_id(receiver.id)].link.send(Channel.CREDIT, payload)
    await sender.lab.until(lambda: (contacts(sender).party, payload) in received, "the frame arrives")


def test_partners_lend_both_ways_until_one_blocks(in_lab):
    async def test(lab):
        one, other = await meshes(lab, "one other")
        assert not contacts(one).has_sources
        await pair(one, other)
        for device in (one, other):
            contacts(device).offer(OFFER, public=False)
            contacts(device).seek(True)
        await find_lenders(one, other)
        await find_lenders(other, one)
        await send(one, other)
        ((lender, offer),) = contacts(other).lenders.values()
        assert offer == OFFER and lender.name.startswith("one-") and contacts(other).path(lender.id)
        assert commands(one).view().hosted.relayed_bytes == 0 and not one.linked() and not other.linked()

        contacts(one).offer(LendingOffer(0), public=False)
        await lab.until(lambda: contacts(other).lenders[lender.id][1].slots == 0, "the change arrives")
        await commands(other).block("one", "wrong results")
        assert not contacts(other).lenders and not contacts(other).may_borrow(lender)
        await find_lenders(one)
        assert not (await commands(one).search()).offers
        await commands(other).unblock(lender.name)
        await find_lenders(one, other)

    in_lab(test)


@pytest.mark.long
def test_one_pairing_serves_both_meshes_and_survives_restarts(in_lab):
    async def test(lab):
        one, other = await meshes(lab, "one other")
        lender = await member(lab, one, "lender")
        token = (await commands(one).invite("one")).token
        await one.down()
        await one.up()
        await commands(other).pair(token, "other")
        borrower = await member(lab, other, "borrower")
        await lab.until(lambda: contacts(borrower).has_sources, "the partner is known")
        await borrower.peer.expel("other")
        await borrower.down()
        await borrower.up()
        contacts(lender).offer(OFFER, public=False)
        await find_lenders(borrower, lender)
        assert [each.offer for each in (await commands(borrower).search("cores > 4")).offers] == [OFFER]
        await commands(lender).remove("other")
        await find_lenders(borrower)
        await lab.until(lambda: commands(one).view().hosted is None, "the private board closes")

    in_lab(test)


@pytest.mark.long
@pytest.mark.main_path
def test_links_fail_over_between_boards(in_lab, monkeypatch):
    async def test(lab):
        first, second, borrower, lender = await meshes(lab, "first second borrower lender")
        await use_board(first, borrower, lender)
        contacts(lender).offer(OFFER, public=True)
        await find_lenders(borrower, lender)
        await use_board(second, borrower, lender)
        assert len((await commands(borrower).search("lends.activities and cores == 8")).offers) == 1
        assert not (await commands(borrower).search("lends.blender")).offers

        async def wait_for_relay(board):
            linked = contacts(borrower).links.linked
            await lab.until(lambda: [each.link.relay for each in linked.values()] == [board.id], "it is relinked")
            await find_lenders(borrower, lender)
            await send(borrower, lender)

        await first.cancel()
        await wait_for_relay(second)
        found = await commands(borrower).search()
        assert len(found.offers) == len(found.errors) == 1
        await commands(second).host(None)
        await find_lenders(borrower)
        await first.up()
        await wait_for_relay(first)

        monkeypatch.setattr(contacts_module, "LINGER_S", 0.0)
        contacts(borrower).seek(False)
        await lab.until(lambda: commands(first).view().hosted.devices == 1, "an idle device disconnects")

    in_lab(test)


@pytest.mark.long
def test_a_board_keeps_its_owners_limits(in_lab):
    async def test(lab):
        board, borrower, lender = await meshes(lab, "board borrower lender")
        await use_board(board, board, borrower, lender)
        contacts(board).offer(OFFER, public=True)
        await lab.until(lambda: commands(board).view().hosted.offers, "it has posted")
        contacts(lender).offer(LendingOffer(1, ("blender",)), public=True)
        contacts(borrower).seek(True, ["blender"])
        await lab.until(lambda: list(contacts(borrower).lenders) == [outsider_id(lender.id)], "only one has Blender")
        await find_lenders(borrower, board, lender)
        await use_board(board, relay_mbit=0)
        await find_lenders(borrower, board)
        await use_board(board, circuits=1)
        await find_lenders(borrower, board, lender)
        with pytest.raises(LinkError, match="no more relayed links"):
            await contacts(borrower).places.searches[board.id].board.call(lender.id)
        await use_board(board, devices=1)
        assert commands(board).view().hosted.devices == 2  # with its own device

    in_lab(test)


@pytest.mark.long
def test_bad_requests_change_nothing(in_lab):
    async def test(lab):
        one, other = await meshes(lab, "one other")
        token, asked = (await commands(one).invite()).token, commands(other)
        for request, argument, message in [
            (asked.pair, "", "not a pairing token"),
            (asked.pair, token[:-9], "damaged"),
            (commands(one).pair, token, "from this mesh"),
            (asked.add, "a b", "not a host"),
            (asked.add, f"127.0.0.1:{one.port}", "not admitted"),
            (asked.add, f"127.0.0.1:{other.port}", "closed"),
            (commands(one).add, f"127.0.0.1:{other.port}", "closed"),
            (asked.search, "cores >", "invalid"),
            (asked.search, "", "no partner"),
            (asked.remove, "", "no partner or board"),
            (asked.block, "nobody", "no mesh"),
            (asked.unblock, "a" * 16, "not blocked"),
        ]:
            with pytest.raises(PeerError, match=message):
                await request(argument)
        assert not asked.view().parties and not asked.view().boards
        await asked.pair(f" {token[:50]}\n{token[50:].upper()}")

    in_lab(test)


@pytest.mark.long
def test_meshes_behind_nat_meet_after_board_restart(tmp_path):
    with sites_with_board(tmp_path) as (board, one, other):
        other.run_ok("exchange", "pair", one.run_ok("exchange", "pair", "--name", "one"))
        if (lending := one.run("lend", "--when", "always")).returncode and "sandbox" in lending.stderr:
            pytest.skip(lending.stderr)
        assert "meshwit exchange add" in board.run_ok("board", "--devices", "7")
        board.kill()
        board.up()
        board.wait_until_up()
        wait_for(lambda: "one-" in other.run_ok("exchange", "search", "lends.activities"), "the offer is found", one)
        hosted = json.loads(board.run_ok("board", "--json"))
        assert hosted["limits"]["devices"] == 7 and hosted["relayed_bytes"] > 0


@pytest.mark.long
def test_commands_block_and_remove_a_partner(tmp_path):
    with paired_sites(tmp_path) as (one, other):
        (partner,) = json.loads(one.run_ok("exchange", "--json"))["parties"]
        one.run_ok("exchange", "block", partner["name"], "--reason", "too slow")
        assert "blocked: too slow" in one.run_ok("exchange")
        assert other.run("board", "--relay-rate", "nan").returncode == 2
        assert "only partners" in other.run("board", "--stop").stderr
        other.run_ok("exchange", "reset", "--yes")
        assert other.run_ok("exchange") == ""


@pytest.mark.long
def test_search_ignores_private_partner_address(tmp_path):
    require_netlab()
    sandbox_of("")
    with sites_with_board(tmp_path) as (_, borrower, lender):
        call(borrower, "exchange/pair", token=call(lender, "exchange/invite")["token"])
        assert call(borrower, "exchange/search", requirement="")["errors"]  # it may be the reason for no offer
        lender.run_ok("lend", "--when", "always")
        found = wait_for(
            lambda: (found := call(borrower, "exchange/search", requirement=""))["offers"] and found, "an offer"
        )
        assert found["errors"] == []
