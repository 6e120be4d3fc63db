"""Routes to linked peers: messages about jobs, blobs, and memory shared within a device. Shell."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.chunking import GoneError, Parcel, TransferError
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.replication import LeaderHeartbeat
from meshwit.peer.protocol.route import MessageRoute, RouteLink
from meshwit.peer.protocol.tasks import WorkerHeartbeat
from meshwit.peer.transport.buffer_pool import SpareMemory
from meshwit.peer.transport.frames import Channel, FrameTarget
from meshwit.peer.transport.shared_memory.memory_transfer import MemoryTransfer


class PeerRoutes:
    """Routes messages to linked peers. Create it on the running loop.

    Args:
        blobs: the folder of this device's blob store.
        misbehaved: called with a peer that broke the rules, and how.

    Attributes:
        memory_transfer: passes large buffers to local peers, bypassing the link.
    """

    def __init__(self, me: PeerId, blobs: Path, misbehaved: Callable[[PeerId, str], None]) -> None:
        self._misbehaved = misbehaved
        self._links: dict[PeerId, RouteLink] = {}
        self._routes: dict[PeerId, MessageRoute] = {}
        self._memory = SpareMemory()
        self.memory_transfer = MemoryTransfer(me, blobs, partial(self.send_frame, Channel.DEVICE), misbehaved)

    def close(self) -> None:
        """Stop sending."""
        for route in self._routes.values():
            route.close()
        self._memory.drop()
        self.memory_transfer.close()

    def peers(self) -> list[PeerId]:
        """Peers that there is a route to."""
        return list(self._routes)

    def __contains__(self, peer: PeerId) -> bool:
        return peer in self._routes

    def add(self, peer: PeerId, link: RouteLink, best_room: Callable[[int], memoryview | None]) -> None:
        """Add a linked peer; `best_room` may supply the destination for an incoming buffer of a given size."""

        def room(size: int) -> memoryview:
            return best_room(size) or self._memory.room_for(size)

        transfer = self.memory_transfer
        self._routes[peer] = MessageRoute(link, partial(transfer.place, peer), partial(transfer.view, peer), room)
        self._links[peer] = link
        transfer.link_up(peer)

    def remove(self, peer: PeerId) -> bool:
        """The link to a peer has ended; False if there was none."""
        route = self._routes.pop(peer, None)
        if route is None:
            return False
        route.close()
        del self._links[peer]
        self.memory_transfer.link_down(peer)
        return True

    def send(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        """Send a message if the peer is linked; heartbeats skip the queue."""
        route = self._routes.get(peer)
        if route is not None:
            if isinstance(message, WorkerHeartbeat | LeaderHeartbeat):
                route.send_now(message)
            else:
                route.send(message, buffers)

    def send_frame(self, channel: Channel, peer: PeerId, payload: bytes) -> bool:
        """Send one frame of another channel; False if the link is full, or there is none."""
        link = self._links.get(peer)
        return link is not None and link.send(channel, payload)

    def target(self, peer: PeerId, begun: memoryview, missing: int) -> FrameTarget | None:
        """The destination for the rest of a large frame; None defers the frame and any error to `receive`."""
        route = self._routes.get(peer)
        return None if route is None else route.target(begun, missing)

    def receive(self, peer: PeerId, frame: Buffer) -> Parcel | None:
        """Take a frame of a message; returns the message that it completes."""
        route = self._routes.get(peer)
        if route is not None:
            try:
                return route.receive(frame)
            except TransferError as error:
                self._misbehaved(peer, str(error))
            except (GoneError, MemoryError) as error:
                self._links[peer].fail(str(error))
        return None
