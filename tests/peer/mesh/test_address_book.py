"""The address book remembers where peers were reached, stays within its limits, and survives a damaged file."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_network
from pathlib import Path

import pytest

from meshwit.model.ids import PeerId, peer_id
from meshwit.peer.mesh.address_book import (
    ADDRESSES_MAX,
    DEFAULT_PORT,
    HOSTS_MAX,
    NAME_LENGTH_MAX,
    PEERS_MAX,
    AddressBook,
    AddressBookFile,
    Book,
    listening_ports,
    peer_address,
    resolve,
)
from meshwit.peer.transport.addresses import in_dialling_order

DEN = peer_id(b"den")
ATTIC = peer_id(b"attic")
NEAR = ("192.168.1.7", 7723)
FAR = ("203.0.113.9", 7723)
SIX = ("fd00::7", 7723)


def test_last_success_comes_first():
    book = AddressBook()
    book.add_announced(DEN, [FAR, SIX, NEAR], now=10)
    assert book.candidates(DEN, 20) == [FAR, SIX, NEAR]
    book.add_reached(DEN, NEAR, now=11)
    book.add_reached(DEN, FAR, now=12)
    assert book.candidates(DEN, 20) == [FAR, NEAR, SIX]


def test_relayed_announcement_does_not_prove_liveness():
    book = AddressBook()
    book.add_reached(DEN, NEAR, now=10)
    book.add_announced(DEN, [FAR], now=5000)
    assert book.peers[DEN].heard_at == 10
    book.heard([DEN], 6000)
    assert book.peers[DEN].heard_at == 6000


def test_future_success_time_is_ignored():
    book = AddressBook()
    book.add_reached(DEN, FAR, now=1_000)
    book.add_reached(DEN, NEAR, now=10)
    assert book.candidates(DEN, 20) == [NEAR, FAR]


def test_eviction_keeps_working_addresses():
    book = AddressBook()
    book.add_reached(DEN, NEAR, now=10)
    for number in range(5):
        book.add_announced(DEN, [(f"10.0.{number}.{each}", 7723) for each in range(20)], now=20 + number)
    assert len(book.candidates(DEN, 30)) == ADDRESSES_MAX
    assert book.candidates(DEN, 30)[0] == NEAR


def test_received_addresses_are_validated():
    book = AddressBook()
    book.add_announced(DEN, [("no host", 7723), ("10.0.0.1", 70_000), ("", 1), NEAR], now=10, name="den\x1b[31m" * 50)
    assert book.candidates(DEN, 20) == [NEAR]
    assert len(book.peers[DEN].name) == NAME_LENGTH_MAX
    assert "\x1b" not in book.peers[DEN].name
    book.add_announced(PeerId("../../etc"), [NEAR], now=10)
    book.add_announced(ATTIC, [], now=10)
    assert set(book.peers) == {DEN}


def test_name_is_kept_until_replaced():
    book = AddressBook()
    book.add_announced(DEN, [NEAR], now=10, name="den")
    book.add_reached(DEN, NEAR, now=11)
    assert book.peers[DEN].name == "den"
    book.add_reached(DEN, NEAR, now=12, name="study")
    assert book.peers[DEN].name == "study"


def test_least_recently_seen_peer_is_evicted():
    book = AddressBook()
    peers = [peer_id(str(number).encode()) for number in range(PEERS_MAX + 1)]
    for number, peer in enumerate(peers[:-1]):
        book.add_announced(peer, [NEAR], now=number)
    book.add_announced(peers[0], [NEAR], now=PEERS_MAX)
    book.add_announced(peers[-1], [NEAR], now=PEERS_MAX + 1)
    assert len(book.peers) == PEERS_MAX
    assert peers[0] in book.peers
    assert peers[1] not in book.peers


def test_configured_hosts_are_ordered_by_last_reply():
    book = AddressBook()
    book.add_host(("den.example", 7723))
    book.add_host(("attic.example", 7723), now=10)
    book.add_host(("den.example", 7723))
    assert book.hosts == [("attic.example", 7723), ("den.example", 7723)]
    for number in range(100):
        book.add_host((f"host{number}", 7723))
    assert len(book.hosts) == HOSTS_MAX


def test_a_peer_is_forgotten():
    book = AddressBook()
    book.add_announced(DEN, [NEAR], now=10)
    book.forget(DEN)
    book.forget(ATTIC)
    assert book.candidates(DEN, 20) == []


def test_save_and_load(tmp_path):
    async def main() -> None:
        kept = AddressBookFile(tmp_path / "address_book")
        kept.book.add_reached(DEN, NEAR, now=10, name="den")
        kept.book.add_announced(DEN, [FAR], now=11)
        kept.book.add_host(("den.example", 7723), now=12)
        kept.changed()
        kept.changed()
        await kept.close()
        again = AddressBookFile(tmp_path / "address_book")
        assert (again.warning, again.book.book()) == ("", kept.book.book())
        assert [each.name for each in tmp_path.iterdir()] == ["address_book"]

    asyncio.run(asyncio.wait_for(main(), 20))


@pytest.mark.parametrize("content", [b"", b'{"peers": {"abc', b"[]", b"\xff\xfe", b'{"peers": 7}'])
def test_truncated_file_warns_and_starts_empty(tmp_path, content):
    (tmp_path / "address_book").write_bytes(content)
    kept = AddressBookFile(tmp_path / "address_book")
    assert kept.book.book() == Book()
    assert "starts empty" in kept.warning


def test_missing_folder_only_warns(tmp_path):
    async def main() -> None:
        kept = AddressBookFile(tmp_path / "gone" / "address_book")
        kept.book.add_reached(DEN, NEAR, now=10)
        await kept.close()
        assert "not kept" in kept.warning

    asyncio.run(asyncio.wait_for(main(), 20))


def test_edited_file_obeys_limits(tmp_path):
    addresses = ", ".join(f'["10.0.0.{each}", 7723, 0]' for each in range(50))
    entries = f'"{DEN}": {{"addresses": [{addresses}]}}, "nobody": {{}}'
    Path(tmp_path / "address_book").write_text(f'{{"peers": {{{entries}}}, "newer": 1}}')
    book = AddressBookFile(tmp_path / "address_book").book
    assert set(book.peers) == {DEN}
    assert len(book.candidates(DEN, 20)) == ADDRESSES_MAX


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("den.local", ("den.local", DEFAULT_PORT)),
        ("10.0.0.7:9000", ("10.0.0.7", 9000)),
        ("[::1]:9000", ("::1", 9000)),
        ("fd00::7", ("fd00::7", DEFAULT_PORT)),
    ],
)
def test_port_is_optional(text, address):
    assert peer_address(text) == address


@pytest.mark.parametrize("text", ["", "den:0", "den:port", "den:70000", "[::1", "http://den"])
def test_invalid_address_is_refused(text):
    with pytest.raises(ValueError, match=r"port|address|host"):
        peer_address(text)


def test_port_search_starts_at_default():
    ports = list(listening_ports())
    assert (ports[0], ports[16], ports[17], len(ports)) == (7723, 7739, 0, 18)


def test_only_host_names_are_resolved():
    async def main() -> None:
        assert await resolve(NEAR) == [NEAR]
        assert ("127.0.0.1", 7723) in await resolve(("localhost", 7723))
        with pytest.raises(OSError, match="no host is called 'no-such-host"):
            await resolve(("no-such-host.invalid", 7723), limit_s=15)
        resolver, released = ThreadPoolExecutor(1), threading.Event()
        resolver.submit(released.wait, 20)  # a busy resolver: an idle one can answer within no time
        asyncio.get_running_loop().set_default_executor(resolver)
        with pytest.raises(OSError, match="within 0 s"):
            await resolve(("localhost", 7723), limit_s=0)
        released.set()

    asyncio.run(asyncio.wait_for(main(), 20))


def test_a_goodbye_counts_until_the_peer_is_reached_again():
    book = AddressBook()
    book.add_reached(DEN, NEAR, now=10)
    book.heard([DEN], 20, left=True)
    book.add_announced(DEN, [FAR], now=30)
    assert book.peers[DEN].left
    book.add_reached(DEN, NEAR, now=40)
    assert not book.peers[DEN].left


def test_public_address_precedes_those_that_were_only_announced():
    book, announced = AddressBook(), [(f"10.0.{each}.1", 7723) for each in range(ADDRESSES_MAX - 2)]
    book.add_announced(DEN, [*announced, NEAR, SIX], now=10)
    book.add_reached(DEN, SIX, now=11)
    book.set_public(DEN, (FAR,))
    dialled = in_dialling_order(book.candidates(DEN, 20), [ip_network("192.168.1.0/24")])
    assert dialled == [NEAR, SIX, FAR, *announced]
