"""Addresses at which peers were reached, so that they are found again without mDNS and after a move.

For each peer the book holds its name and its addresses, each with the time of the last success. It also holds
the hosts named with `--peer`, which may be host names whose addresses change. Times are seconds since 1970, since they
are stored. `AddressBook` decides; `AddressBookFile` stores it in a file, written whole at most every few seconds.
"""

import asyncio
import contextlib
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import PeerId, is_id
from meshwit.peer.mesh.lan.interfaces import ip_address
from meshwit.peer.transport.addresses import ADDRESSES_MAX, Address, from_socket, normalize_address, parse_address
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import save_private

DEFAULT_PORT: Final = 7723
PORTS_TRIED: Final = 17
"""The default port and the next 16; after them any free port."""
PEERS_MAX: Final = 4096
HOSTS_MAX: Final = 32
NAME_LENGTH_MAX: Final = 64
FILE_BYTES_MAX: Final = 8 << 20
WRITE_EVERY_S: Final = 3.0
RESOLVE_LIMIT_S: Final = 5.0


class KnownAddress(msgspec.Struct, frozen=True, array_like=True):
    """An address and the time of the last link to a peer there, in seconds since 1970; 0 if there was none."""

    host: str
    port: int
    at: float = 0.0

    @property
    def address(self) -> Address:
        """Host and port."""
        return self.host, self.port


class PeerAddresses(msgspec.Struct, frozen=True):
    """All addresses of one peer.

    Attributes:
        heard_at: when it was last heard of.
        chain: its encoded certificates, once it has announced itself as a member. This keeps an offline member
            known across restarts, so it remains if the member that admitted it is expelled.
        left: its last message was a goodbye.
        public: where it says that other sites can dial it.
    """

    name: str = ""
    addresses: tuple[KnownAddress, ...] = ()
    heard_at: float = 0.0
    chain: bytes = b""
    left: bool = False
    public: tuple[Address, ...] = ()


class Meeting(msgspec.Struct, frozen=True):
    """A partner from an exchange of codes: its outside host, the port on both sides, and the time of the exchange."""

    host: str
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]
    at: float


class Book(msgspec.Struct, frozen=True):
    """The format of the file."""

    peers: dict[str, PeerAddresses] = {}
    hosts: tuple[KnownAddress, ...] = ()
    meetings: dict[str, Meeting] = {}


class AddressBook:
    """Addresses of peers. Times are `now`, seconds since 1970."""

    def __init__(self, book: Book | None = None) -> None:
        book = book or Book()
        self._peers: dict[PeerId, PeerAddresses] = {
            PeerId(peer): msgspec.structs.replace(entry, addresses=entry.addresses[:ADDRESSES_MAX])
            for peer, entry in list(book.peers.items())[:PEERS_MAX]
            if is_id(peer)
        }
        self._hosts = list(book.hosts[:HOSTS_MAX])
        self.meetings = {PeerId(peer): each for peer, each in list(book.meetings.items())[:HOSTS_MAX] if is_id(peer)}
        self.version = 0
        """Grows with every change."""

    @property
    def peers(self) -> Mapping[PeerId, PeerAddresses]:
        """All peers in the book."""
        return self._peers

    @property
    def hosts(self) -> list[Address]:
        """User-specified hosts, most recently reached first."""
        return [each.address for each in sorted(self._hosts, key=lambda each: -each.at)]

    def add_reached(self, peer: PeerId, address: Address, now: float, name: str = "") -> None:
        """Records that a link to a peer came up at that address."""
        entry = self._peers.get(peer, PeerAddresses())
        others = [each for each in entry.addresses if each.address != address]
        self._put(peer, name, [KnownAddress(*address, now), *others], now)

    def add_announced(
        self, peer: PeerId, addresses: Iterable[Address], now: float, name: str = "", chain: bytes = b""
    ) -> None:
        """Record a peer's announced addresses, keeping those at which it was reached.

        This does not prove it is alive: others relay its announcements long after it is gone.
        """
        entry = self._peers.get(peer, PeerAddresses())
        reached = {each.address: each for each in entry.addresses}
        announced: dict[Address, KnownAddress] = {}
        for listed_address in list(addresses)[:ADDRESSES_MAX]:
            # Data of other peers is checked here once more, because it is written to disk.
            with contextlib.suppress(ValueError, TypeError):
                address = normalize_address(*listed_address)
                announced[address] = reached.get(address, KnownAddress(*address))
        succeeded = [each for each in entry.addresses if each.at and each.address not in announced]
        left = [each for each in entry.addresses if not each.at and each.address not in announced]
        self._put(peer, name, [*announced.values(), *succeeded, *left], entry.heard_at or now, chain)

    def heard(self, peers: Iterable[PeerId], now: float, *, left: bool = False) -> None:
        """Records that these peers are alive now, or have `left` now."""
        for peer in peers:
            if (entry := self._peers.get(peer)) is not None:
                self._peers[peer] = msgspec.structs.replace(entry, heard_at=now, left=left)
                self.version += 1

    def add_host(self, address: Address, now: float = 0.0) -> None:
        """Record a user-specified host; `now` is set if it has just responded."""
        entry = next((each for each in self._hosts if each.address == address), KnownAddress(*address))
        others = [each for each in self._hosts if each.address != address]
        self._hosts = [KnownAddress(*address, max(now, entry.at)), *others][:HOSTS_MAX]
        self.version += 1

    def set_public(self, peer: PeerId, public: tuple[Address, ...]) -> None:
        """Record the public addresses of a known peer."""
        entry = self._peers.get(peer)
        if entry is not None and entry.public != public:
            self._peers[peer] = msgspec.structs.replace(entry, public=public)
            self.version += 1

    def add_meeting(self, peer: PeerId, meeting: Meeting) -> None:
        """Record an exchange of codes."""
        self.meetings.pop(peer, None)
        self.meetings = dict([*self.meetings.items(), (peer, meeting)][-HOSTS_MAX:])
        self.version += 1

    def forget(self, peer: PeerId) -> None:
        """Removes a peer."""
        self.meetings.pop(peer, None)
        if self._peers.pop(peer, None) is not None:
            self.version += 1

    def candidates(self, peer: PeerId, now: float) -> list[Address]:
        """Addresses at which to dial a peer: those reached, the latest first, then the public ones, then the rest.

        Times after `now` come from a clock that was wrong, and count as never.
        """
        entry = self._peers.get(peer, PeerAddresses())
        reached = sorted((each for each in entry.addresses if 0 < each.at <= now), key=lambda each: -each.at)
        ranked = [*(each.address for each in reached), *entry.public, *(each.address for each in entry.addresses)]
        return list(dict.fromkeys(ranked))

    def book(self, *, with_chains: bool = True) -> Book:
        """The content of the file."""
        peers = {
            str(peer): entry if with_chains else msgspec.structs.replace(entry, chain=b"")
            for peer, entry in self._peers.items()
        }
        return Book(peers, tuple(self._hosts), {str(peer): each for peer, each in self.meetings.items()})

    def _put(
        self, peer: PeerId, name: str, addresses: Sequence[KnownAddress], heard_at: float, chain: bytes = b""
    ) -> None:
        before = self._peers.pop(peer, None)
        if not is_id(peer) or not addresses:
            return
        name = "".join(c for c in name if c.isprintable())[:NAME_LENGTH_MAX] or (before.name if before else "")
        latest = (
            sorted(addresses, key=lambda each: -each.at)[:ADDRESSES_MAX]
            if len(addresses) > ADDRESSES_MAX
            else addresses
        )
        left = before is not None and before.left and heard_at == before.heard_at
        kept = before or PeerAddresses()
        entry = PeerAddresses(name, tuple(latest), heard_at, chain or kept.chain, left, kept.public)
        self._peers[peer] = entry
        if len(self._peers) > PEERS_MAX:
            del self._peers[min(self._peers, key=lambda each: self._peers[each].heard_at)]
        if before is None or msgspec.structs.replace(before, heard_at=heard_at) != entry:
            self.version += 1


class AddressBookFile:
    """A file-backed address book.

    Attributes:
        book: the address book.
        warning: the error found in the file; empty if none.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.warning = ""
        self.book = self._load()
        self._written = self.book.version
        self._writing: asyncio.Task[None] | None = None
        self._closing = asyncio.Event()

    def changed(self) -> None:
        """Schedules a write if the book has changed. Call it in the event loop, as often as you like."""
        if self.book.version != self._written and self._writing is None:
            self._writing = asyncio.create_task(self._write_soon())

    async def close(self) -> None:
        """Writes changes at once."""
        self._closing.set()
        if self._writing is not None:
            await self._writing
        await self._write()

    async def _write_soon(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WRITE_EVERY_S):
                await self._closing.wait()
        await self._write()
        self._writing = None
        if not self._closing.is_set():
            self.changed()

    async def _write(self) -> None:
        version = self.book.version
        if version == self._written:
            return
        payload = msgspec.json.encode(self.book.book())
        if len(payload) > FILE_BYTES_MAX:  # `_load` would treat it as corrupt
            payload = msgspec.json.encode(self.book.book(with_chains=False))
        try:
            await asyncio.to_thread(save_private, self._path, payload)
        except TrustError as error:
            self.warning = f"the address book is not kept: {error}"
        # A full disk is not tried again for the same changes.
        self._written = version

    def _load(self) -> AddressBook:
        try:
            if self._path.stat().st_size > FILE_BYTES_MAX:
                raise ValueError("too large")
            return AddressBook(msgspec.json.decode(self._path.read_bytes(), type=Book))
        except FileNotFoundError:
            return AddressBook()
        except (OSError, ValueError) as error:
            self.warning = f"the address book {self._path} cannot be read and starts empty: {error}"
            return AddressBook()


def peer_address(text: str) -> Address:
    """Parse a `--peer` argument: `host`, `host:port` or `[::1]:port`. Raises ValueError with a readable message."""
    address = parse_address(text, DEFAULT_PORT)
    if address[1] == 0:
        raise ValueError(f"{text!r} has port 0, where nothing can listen: leave it out for {DEFAULT_PORT}")
    return address


def listening_ports() -> Iterator[int]:
    """Ports to listen on, in the order in which to try them; the last, 0, stands for any free port."""
    yield from range(DEFAULT_PORT, DEFAULT_PORT + PORTS_TRIED)
    yield 0


async def resolve(address: Address, limit_s: float = RESOLVE_LIMIT_S) -> list[Address]:
    """Resolve a host to numeric addresses. Raises OSError with a readable message."""
    host, port = address
    with contextlib.suppress(ValueError):
        ip_address(host)
        return [address]
    try:
        async with asyncio.timeout(limit_s):
            found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError:
        raise OSError(f"{host!r} was not resolved within {limit_s:g} s: is the name server reachable?") from None
    except (OSError, UnicodeError) as error:
        raise OSError(f"no host is called {host!r} here: check the name, or use its IP address") from error
    return list(dict.fromkeys(from_socket(name) for *_, name in found))
