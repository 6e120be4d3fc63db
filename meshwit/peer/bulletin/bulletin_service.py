"""Connect the replica to the links and the disk. Shell.

Its channel also carries each peer's current status, which is neither signed, stored nor relayed.
"""

import asyncio
import contextlib
import logging
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.ids import PeerId, rendezvous_key
from meshwit.model.signed_records import Record, Signer
from meshwit.peer.bulletin.replica import BulletinMessage, BulletinReplica, take_turn
from meshwit.peer.control.api import PeerError
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, Links
from meshwit.peer.trust.keys import verify

FILE: Final = "bulletin.sqlite"
TICK_S: Final = 1.0
_SCHEMA: Final = """CREATE TABLE IF NOT EXISTS records (
    mesh TEXT, author TEXT, topic TEXT, expires_at INTEGER, record BLOB, PRIMARY KEY (mesh, author, topic))"""

_log = logging.getLogger(__name__)


class PeerStatus(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """What the sender is doing, valid until its next status or the end of the link."""

    payload: bytes


_DECODER: Final = msgspec.msgpack.Decoder(BulletinMessage | PeerStatus)


class BulletinService:
    """The bulletin of one mesh. Reads its file at once, since roles must be known before the first link.

    Attributes:
        on_status: called with a peer and its status, which is empty when its link ends.
    """

    def __init__(self, signer: Signer, mesh: str, folder: Path, links: Links) -> None:
        self._path = folder / FILE
        self._mesh = mesh
        self._links = links
        self._status = b""
        self._outdated: dict[PeerId, None] = {}
        self._saving = asyncio.Lock()
        self.replica = BulletinReplica(signer, verify, self._load())
        self.on_status: Callable[[PeerId, bytes], None] = lambda peer, payload: None
        links.on_message(Channel.BULLETIN, self._receive)

    async def run(self) -> None:
        """Relay and store records until cancelled."""
        while True:
            await next_tick(TICK_S)
            self.replica.tick(time.time())
            if self.replica.outbox or self.replica.unsaved:
                await self.flush()

    async def publish(self, topic: str, value: object, expires_at: float = 0) -> None:
        """Publish a record and wait until it is on the disk. Raises PeerError."""
        try:
            self.replica.publish(topic, value, time.time(), expires_at)
        except ValueError as error:
            raise PeerError(str(error)) from None
        await self.flush()

    async def flush(self) -> None:
        """Send and store what the replica has queued. If the disk is full, the next call tries again."""
        self._send()
        async with self._saving:
            records = list(self.replica.unsaved)
            if len(records) > 0 and await asyncio.to_thread(self._save, records):
                del self.replica.unsaved[: len(records)]

    def set_status(self, payload: bytes, urgent: Iterable[PeerId] = ()) -> None:
        """Send this peer's status to the links that lack it. Call it regularly: in a large mesh they take turns."""
        links = self._links.links
        if payload != self._status:
            self._status = payload
            self._outdated |= dict.fromkeys(sorted(links, key=partial(rendezvous_key, self.replica.me)))
        for peer in (*take_turn(self._outdated, len(links)), *urgent):
            if peer in self._outdated:
                del self._outdated[peer]
                if peer in links:
                    self._send_status(links[peer])

    def link_up(self, link: Link) -> None:
        """Compare records with a new link."""
        self.replica.linked(link.peer)
        self._send()
        self._send_status(link)

    def link_down(self, peer: PeerId) -> None:
        """Forget a link and its status."""
        self.replica.unlinked(peer)
        self.on_status(peer, b"")

    def _send_status(self, link: Link) -> None:
        if not link.send(Channel.BULLETIN, msgspec.msgpack.encode(PeerStatus(self._status))):
            self._outdated[link.peer] = None  # the link is full

    def _send(self) -> None:
        outbox, self.replica.outbox = self.replica.outbox, []
        for peer, message in outbox:
            if (link := self._links.links.get(peer)) is not None:
                with contextlib.suppress(ValueError):  # larger than a frame
                    link.send(Channel.BULLETIN, msgspec.msgpack.encode(message))

    def _receive(self, link: Link, raw: bytes) -> None:
        try:
            message = _DECODER.decode(raw)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        if isinstance(message, PeerStatus):
            self.on_status(link.peer, message.payload)
        else:
            self.replica.receive(link.peer, message, time.time())
            self._send()

    @contextlib.contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        self._path.touch(0o600)
        with contextlib.closing(sqlite3.connect(self._path)) as database, database:
            database.execute(_SCHEMA)
            yield database

    def _load(self) -> list[Record]:
        if not self._path.exists():
            return []
        try:
            with self._transaction() as database:
                rows = database.execute("SELECT record FROM records WHERE mesh = ?", (self._mesh,)).fetchall()
            return [msgspec.msgpack.decode(raw, type=Record) for (raw,) in rows]
        except (OSError, sqlite3.OperationalError) as error:
            _log.warning("cannot read %s, so other peers must supply its records: %s", self._path, error)
        except (sqlite3.Error, msgspec.MsgspecError, ValueError, TypeError) as error:
            _log.warning("%s is damaged, so other peers must supply its records: %s", self._path, error)
            with contextlib.suppress(OSError):
                self._path.replace(self._path.with_name(f"{FILE}.damaged"))
        return []

    def _save(self, records: Sequence[Record]) -> bool:
        rows = [(self._mesh, each.owner, each.topic, each.expires_at, msgspec.msgpack.encode(each)) for each in records]
        try:
            with self._transaction() as database:
                database.execute("DELETE FROM records WHERE expires_at BETWEEN 1 AND ?", (time.time(),))
                database.executemany("INSERT OR REPLACE INTO records VALUES (?, ?, ?, ?, ?)", rows)
        except OSError, sqlite3.Error:
            return False
        return True
