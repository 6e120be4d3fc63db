"""Links of devices that move to another address, that lose power, or whose key was copied to a second device."""

import socket
import sys

import pytest
from wire_mesh import peers, run

from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.sockets import SEGMENT_BYTES, UNCONFIRMED_S, limit_segments, prepare_for_links


def test_links_reconnect_after_address_loss(tmp_path):
    async def main():
        async with peers(tmp_path, "a", "b") as (a, b):
            a.links.keep(b.id, [b.address])
            await a.until(lambda: a.ups() == 1)
            a.links.own_addresses_changed({"127.0.0.1", "192.168.1.7"})
            assert not a.downs(), "its address is still there"
            a.links.own_addresses_changed({"192.168.1.7"})
            assert [end.local for end in a.downs()] == [True]
            await a.until(lambda: a.ups() == 2)
            await b.until(lambda: b.ups() == 2 and a.id in b.links.links)

    run(main)


def test_address_change_resets_backoff(tmp_path):
    async def main():
        async with peers(tmp_path, "a", "b") as (a, b):
            with socket.socket() as nobody:
                nobody.bind(("127.0.0.1", 0))
                a.links.keep(b.id, [nobody.getsockname()])
                await a.until(lambda: len(a.failed) >= 2)
                before = len(a.failed)
                a.links.own_addresses_changed({"127.0.0.1"})
                await a.until(lambda: len(a.failed) > before)

    run(main)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have other options")
def test_kernel_times_out_silent_device():
    with socket.socket() as sock:
        prepare_for_links(sock)
        limit_segments(sock, "192.168.1.7")
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == UNCONFIRMED_S * 1000
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= SEGMENT_BYTES


def test_duplicate_key_keeps_first_and_notifies_both(tmp_path):
    async def main():
        async with peers(tmp_path, "b", "twin", "twin") as (b, first, second):
            reported: dict[str, list] = {"b": [], "first": [], "second": []}
            for name, peer in (("b", b), ("first", first), ("second", second)):
                peer.links.on_double = reported[name].append
            first.links.keep(b.id, [b.address])
            await b.until(lambda: b.ups() == 1)
            second.links.keep(b.id, [b.address])
            await b.until(lambda: all(reported.values()))
            assert {*reported["b"], *reported["first"], *reported["second"]} == {first.id}
            await first.until(lambda: first.ups() == 2 and len(second.failed) >= 3)
            assert second.ups() == 0
            assert b.ups() == 2, "the first lost its link once, by the message that told it"

    run(main)


def test_copy_is_refused_while_original_is_notified(tmp_path):
    async def main():
        async with peers(tmp_path, "b", "twin", "twin") as (b, first, second):
            await first.links.connect(b.id, [b.address])
            with pytest.raises(LinkError, match="same identity"):
                await second.links.connect(b.id, [b.address])
            await first.until(first.downs)
            with pytest.raises(LinkError, match="in a moment"):
                await second.links.connect(b.id, [b.address])
            await first.links.connect(b.id, [b.address])
            assert (first.ups(), second.ups()) == (2, 0)

    run(main)


def test_linked_copy_is_notified_when_original_returns(tmp_path):
    async def main():
        async with peers(tmp_path, "b", "twin", "twin") as (b, first, second):
            await first.links.connect(b.id, [b.address])
            second.links.keep(b.id, [b.address])
            await second.until(second.ups)
            reported: list = []
            second.links.on_double = reported.append
            first.links.keep(b.id, [b.address])
            await second.until(lambda: reported)

    run(main)
