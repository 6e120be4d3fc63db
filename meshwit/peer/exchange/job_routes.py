"""Carry task messages and blobs over the links to lenders and borrowers. Shell.

Only the messages between a step's leader and its worker pass, in either direction. Any other ends the link.
"""

import asyncio
import re
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from meshwit.codec import Buffer
from meshwit.files.blob_store import BlobStore
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import Outsider
from meshwit.model.sizes import rough_size
from meshwit.peer.engine import JobEngine
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.outside_blobs import OutsideBlobs
from meshwit.peer.protocol.chunking import MESSAGE_BYTES_MAX, TransferError
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.route import MessageRoute
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BlobRef,
    CloseStep,
    OpenStep,
    StepRefused,
    TaskResults,
    ToLeader,
    ToPeer,
    WorkerHeartbeat,
)
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link import Link
from meshwit.peer.transport.nat.relay_budget import RelayBudget

VALUE_BYTES_MAX: Final = 64 << 20
"""Limits the total size of the values in one message. Blobs do not count."""
QUEUED_BYTES_MAX: Final = 512 << 20
"""A link ends if this much waits for an outsider that does not read."""
UNFINISHED_BYTES_MAX: Final = 512 << 20
"""Limits the total size of the incomplete messages of all outsiders. Beyond it, the link with the most ends."""
TOO_LARGE: Final = f"values of more than {rough_size(VALUE_BYTES_MAX)} cannot pass between meshes, except as files"
_ENTRY_BYTES: Final = 256
_URGENT_BYTES_MAX, _URGENT_LEAD_S = 256, 2.0
"""Smaller frames, such as requests for chunks, may run this far ahead of a bandwidth limit."""
_HASH: Final = re.compile("[0-9a-f]{64}")


class ThrottledLink:
    """A `RouteLink` that keeps to `budgets` for sending and for receiving, which several links can share."""

    def __init__(self, link: Link) -> None:
        self.budgets: tuple[RelayBudget, RelayBudget] | None = None
        self._link = link
        self._loop = asyncio.get_running_loop()

    def send(self, channel: int, payload: bytes, rest: Buffer = b"") -> bool:
        """See `RouteLink`."""
        size = len(payload) + len(rest)
        lead_s = _URGENT_LEAD_S if size <= _URGENT_BYTES_MAX else 0.0
        if self._spend(0, 0) > lead_s or not self._link.send(channel, payload, rest):
            return False
        self._spend(0, size)
        return True

    async def drain(self) -> None:
        """See `RouteLink`."""
        await asyncio.sleep(self._spend(0, 0))
        await self._link.drain()

    def fail(self, why: str) -> None:
        """See `RouteLink`."""
        self._link.fail(why)

    def count_received(self, size: int) -> None:
        """Stop reading until the budget covers a frame that has arrived."""
        if wait_s := self._spend(1, size):
            self._link.hold_input()
            self._loop.call_later(wait_s, self._link.release_input)

    def _spend(self, direction: int, size: int) -> float:
        budget = self.budgets[direction] if self.budgets else None
        return budget.spend(size, self._loop.time()) if budget and budget.mbit else 0.0


class OutsideRoute:
    """The route to one outsider, who may read the `shared` blobs of the device's store."""

    def __init__(self, outsider: Outsider, link: Link, main: BlobStore) -> None:
        self.outsider = outsider
        self.link = ThrottledLink(link)
        self.messages = MessageRoute(self.link, bytes_max=VALUE_BYTES_MAX + MESSAGE_BYTES_MAX)
        self.shared: set[str] = set()
        self._main = main
        self._blobs: OutsideBlobs | None = None
        self._totals = deque([0])
        """The bytes sent before each queued message, and in all."""

    def blobs(self) -> OutsideBlobs:
        """Its blobs, set up on first use. Raises OSError."""
        send = partial(self.link.send, Channel.BLOB)
        self._blobs = self._blobs or OutsideBlobs(self.outsider.id, self._main, self.shared, send, self.link.fail)
        return self._blobs

    def send(self, message: ToPeer | ToLeader, buffers: Sequence[Buffer] = ()) -> None:
        """Send a message; heartbeats skip the queue."""
        if isinstance(message, WorkerHeartbeat) and not message.printed:
            self.messages.send_now(message)
            return
        self.messages.send(message, buffers)
        self._totals.append(self._totals[-1] + message_bytes(message, buffers))
        while len(self._totals) > self.messages.queued + 1:
            self._totals.popleft()
        if self._totals[-1] - self._totals[0] > QUEUED_BYTES_MAX:
            self.messages.close()
            asyncio.get_running_loop().call_soon(self.link.fail, "it does not read its messages")

    def close(self) -> None:
        """Drop its messages and blobs."""
        self.messages.close()
        if self._blobs is not None:
            self._blobs.close()


class OutsideJobRoutes:
    """The routes to all linked outsiders. Create it before the first link.

    Attributes:
        to_lender: returns what may be sent of a leader's message, if anything.
        from_lender, from_borrower: handle messages, whose blob references are well-formed.
    """

    def __init__(self, engine: JobEngine, contacts: Contacts) -> None:
        self.to_lender: Callable[[PeerId, ToPeer], ToPeer | None] = lambda *_: None
        self.from_lender: Callable[[Outsider, ToLeader, Sequence[Buffer]], None] = lambda *_: None
        self.from_borrower: Callable[[OutsideRoute, ToPeer, Sequence[Buffer]], None] = decline
        self.routes: dict[PeerId, OutsideRoute] = {}
        self._engine = engine
        engine.outside = self
        contacts.on_link.append(self._on_link)
        contacts.on_unlink.append(self._on_unlink)
        contacts.on_frame(Channel.JOB, self._on_job_frame)
        contacts.on_frame(Channel.BLOB, self._on_blob_frame)

    def send(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer] = ()) -> None:
        """Send a leader's message to a lender, who may then fetch the blobs that it names. Others are dropped."""
        route = self.routes.get(peer)
        if route is None or not isinstance(message, ToPeer) or (sent := self.to_lender(peer, message)) is None:
            return
        if message_bytes(sent, buffers) > VALUE_BYTES_MAX:
            route.send(CloseStep(sent.step, cancel=True))
            asyncio.get_running_loop().call_soon(
                self.from_lender, route.outsider, StepRefused(sent.step, TOO_LARGE), ()
            )
        else:
            route.shared.update(name for name, _ in blobs_in(sent))
            route.send(sent, buffers)

    async def fetch(self, blobs: Sequence[BlobRef], peer: PeerId) -> str:
        """Fetch a lender's results into the device's store; returns the error, or an empty string."""
        if peer not in self.routes:
            return "the link to the lender has ended"
        try:
            await self.routes[peer].blobs().fetch_results(blobs)
        except OSError as error:
            return str(error)
        self._engine.device.blobs.stored()
        return ""

    def close(self) -> None:
        """Close all routes."""
        while self.routes:
            self.routes.popitem()[1].close()

    def _on_link(self, outsider: Outsider, link: Link) -> None:
        self._on_unlink(outsider)
        self.routes[outsider.id] = OutsideRoute(outsider, link, self._engine.blobs)

    def _on_unlink(self, outsider: Outsider) -> None:
        if route := self.routes.pop(outsider.id, None):
            route.close()

    def _on_job_frame(self, outsider: Outsider, frame: Buffer) -> None:
        if (route := self.routes.get(outsider.id)) is None:
            return
        route.link.count_received(len(frame))
        try:
            parcel = route.messages.receive(frame)
        except (TransferError, MemoryError) as error:
            route.link.fail(str(error))
            return
        if parcel is None:
            if sum(each.messages.unfinished_bytes for each in self.routes.values()) > UNFINISHED_BYTES_MAX:
                largest = max(self.routes.values(), key=lambda each: each.messages.unfinished_bytes)
                largest.link.fail("too many incomplete messages")
            return
        if not all(_HASH.fullmatch(name) and size >= 0 for name, size in blobs_in(parcel.message)):
            route.link.fail("an invalid reference to a blob")
        elif isinstance(parcel.message, ToPeer):
            self.from_borrower(route, parcel.message, parcel.buffers)
        elif isinstance(parcel.message, ToLeader):
            self.from_lender(outsider, parcel.message, parcel.buffers)
        else:
            route.link.fail("a message that only members may send")

    def _on_blob_frame(self, outsider: Outsider, frame: Buffer) -> None:
        if route := self.routes.get(outsider.id):
            route.link.count_received(len(frame))
            route.blobs().service.received(outsider.id, frame)


def decline(route: OutsideRoute, message: ToPeer, _buffers: Sequence[Buffer] = ()) -> None:
    """Answer a borrower that this device does not serve."""
    if isinstance(message, OpenStep):
        route.send(StepRefused(message.step, "does not lend to this mesh now"))


def blobs_in(message: PeerMessage) -> list[BlobRef]:
    """The blobs that a task message names."""
    if isinstance(message, OpenStep):
        return message.needed
    return message.blobs if isinstance(message, AssignBatch | TaskResults) else []


def message_bytes(message: ToPeer | ToLeader, buffers: Sequence[Buffer]) -> int:
    """An estimate of the memory that a message takes."""
    values = sum(memoryview(each).nbytes for each in (getattr(message, "header", b""), *buffers))
    rest = msgspec.structs.replace(message, header=b"") if hasattr(message, "header") else message
    return values + 4 * len(msgspec.msgpack.encode(rest)) + _ENTRY_BYTES * (1 + len(buffers))
