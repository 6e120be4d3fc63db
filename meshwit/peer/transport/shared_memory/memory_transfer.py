"""Passes large buffers to other peers of the same user and device through memory instead of the link. Shell.

This peer offers its folder to every linked peer. A peer counts as being on this device once it proves that it can read
there. An address is no proof: a peer elsewhere, of another user or in its own container cannot read the folder, and
keeps using the link alone. After that, large buffers are written into segments, and messages name them. Segments are
limited; a buffer without room goes over the link. The reader maps the segment itself. Once it maps many it copies
further ones, so that a peer that keeps results does not occupy the memory of others.

A segment that the reader may still map when the link ends is never written again. The files of a killed peer are
removed by peers that were linked to it, and by the next that starts.
"""

import asyncio
import hmac
import os
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, Protocol, assert_never

import msgspec

from meshwit.bench.memory import usable_memory_bytes
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.exec.messages import Later, SegmentRef
from meshwit.peer.exec.shared_memory import SegmentError, Segments, segments_max
from meshwit.peer.transport.shared_memory import shared_folder
from meshwit.peer.transport.shared_memory.messages import (
    NAMES_MAX,
    NONCE_BYTES,
    MemoryFreed,
    MemoryOffer,
    MemoryProof,
    decode,
    encode,
    proof,
)

VARIABLE: Final = "MESHWIT_ONE_DEVICE"
"""Environment variable: with `off` this peer sends everything over links."""
FREE_FIRST_S: Final = 0.02
"""First wait before the owner of a segment is notified that it is free; each check that finds it in use doubles it."""
FREE_LAST_S: Final = 1.0


class MemoryTransferSettings(msgspec.Struct, frozen=True):
    """Limits of the transfer.

    Attributes:
        bytes_min: shorter buffers go over the link, which is cheaper for them.
        out_count_max: segments of this peer, for all readers. Too low: the link carries more than necessary.
        out_bytes_max: the same in bytes.
        held_count_max: mapped segments of others; further ones are copied.
        held_bytes_max: the same in bytes.
        peers_max: peers with which this one shares memory.
    """

    bytes_min: int = 256 * 1024
    out_count_max: int = 64
    out_bytes_max: int = 512 * 1024**2
    held_count_max: int = 32
    held_bytes_max: int = 256 * 1024**2
    peers_max: int = 64


def local_settings() -> MemoryTransferSettings:
    """Limits that suit this process: at most an eighth of the memory, and of the file descriptors."""
    bytes_max, count_max = usable_memory_bytes() // 8, segments_max() // 2
    wanted = MemoryTransferSettings()
    return msgspec.structs.replace(
        wanted,
        out_count_max=min(wanted.out_count_max, count_max),
        out_bytes_max=min(wanted.out_bytes_max, bytes_max),
        held_count_max=min(wanted.held_count_max, count_max),
        held_bytes_max=min(wanted.held_bytes_max, bytes_max),
    )


class SendFrame(Protocol):
    """Sends a frame of Channel.DEVICE to a peer; False if it was not accepted."""

    def __call__(self, peer: PeerId, payload: bytes) -> bool: ...


class _Peer:
    """One linked peer.

    Attributes:
        nonce: sent with the offer of this peer's folder; empty before.
        offered: it has offered its own folder.
        shown: it has proved that it can read here.
        source: its segments for this peer; None until its folder was found.
        path: its folder.
        store: the folder of its blob store, known with `source`.
        freed: its segments that are no longer in use here, not yet reported.
    """

    __slots__ = ("freed", "nonce", "offered", "path", "shown", "source", "store")

    def __init__(self) -> None:
        self.nonce = b""
        self.offered = False
        self.shown = False
        self.source: Segments | None = None
        self.path: Path | None = None
        self.store: Path | None = None
        self.freed: list[str] = []


class MemoryTransfer:
    """Shares memory with linked peers; create it on the running loop.

    Args:
        me: this peer.
        store: the folder of its blob store.
        send: sends a frame to another peer.
        misbehaved: called with peers that break the rules.
        root: where folders are created; by default in memory.

    Attributes:
        passed_bytes: written into segments for others so far.
        taken_bytes: read from segments of others.
    """

    def __init__(
        self,
        me: PeerId,
        store: Path,
        send: SendFrame,
        misbehaved: Callable[[PeerId, str], None],
        settings: MemoryTransferSettings | None = None,
        root: Path | None = None,
    ) -> None:
        self.passed_bytes = self.taken_bytes = 0
        self._me = me
        self._store = store
        self._send = send
        self._misbehaved = misbehaved
        self._settings = local_settings() if settings is None else settings
        self._loop = asyncio.get_running_loop()
        self._pool = ThreadPoolExecutor(1, "device")
        self._peers: dict[PeerId, _Peer] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._free_wait_s = FREE_FIRST_S
        self._folder: shared_folder.OwnFolder | None = None
        self._out: Segments | None = None
        if os.environ.get(VARIABLE, "").strip().lower() != "off":
            try:
                self._folder = shared_folder.OwnFolder(root)
            except OSError:  # no room for it: everything goes over links
                return
            limits = self._settings
            self._out = Segments(self._folder.path, "out", limits.out_bytes_max, limits.out_count_max)

    def close(self) -> None:
        """Stops sharing, and removes the folder."""
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()
        self._pool.shutdown(wait=False, cancel_futures=True)
        if self._out is not None and self._folder is not None:
            self._out.close()
            self._folder.close()
        self._out = self._folder = None

    # --- peers of this device --------------------------------------------------------------------------------------

    def link_up(self, peer: PeerId) -> None:
        """Handles a new link: offers this peer's folder."""
        if self._folder is None or len(self._peers) >= self._settings.peers_max:
            return
        state = self._peers[peer] = _Peer()
        state.nonce = secrets.token_bytes(NONCE_BYTES)
        owned = proof(self._folder.secret, "own", state.nonce, self._me, peer)
        self._send(peer, encode(MemoryOffer(self._folder.path.name, state.nonce, owned, str(self._store))))

    def link_down(self, peer: PeerId) -> None:
        """Handles the end of a link. Segments that the peer maps stay unchanged; those on their way are lost."""
        state = self._peers.pop(peer, None)
        if state is None:
            return
        if self._out is None:
            return
        self._out.abandon(peer)
        if state.path is not None:
            self._pool.submit(shared_folder.sweep_beside, state.path)

    def shares_memory_with(self, peer: PeerId) -> bool:
        """True if large buffers for that peer go through memory."""
        state = self._peers.get(peer)
        return state is not None and state.shown

    def store_of(self, peer: PeerId) -> Path | None:
        """The folder of a peer's blob store, if the peer is on this device."""
        state = self._peers.get(peer)
        return state.store if state is not None and state.source is not None else None

    def received(self, peer: PeerId, payload: bytes) -> None:
        """Handles a frame of Channel.DEVICE."""
        state = self._peers.get(peer)
        if state is None or self._folder is None or self._out is None:
            return
        match decode(payload):
            case None:
                self._misbehaved(peer, "sent an invalid shared memory message")
            case MemoryOffer() as offer:
                if state.offered:
                    self._misbehaved(peer, "offered its folder twice")
                    return
                state.offered = True
                task = self._loop.create_task(self._open_offered_folder(peer, state, offer))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            case MemoryProof(proof=received):
                wanted = proof(self._folder.secret, "read", state.nonce, peer, self._me)
                if hmac.compare_digest(received, wanted):
                    state.shown = True
                else:
                    self._misbehaved(peer, "referred to a file outside this peer's folder")
            case MemoryFreed(names=names):
                self._out.freed(names, peer)
            case never:
                assert_never(never)

    async def _open_offered_folder(self, peer: PeerId, state: _Peer, offer: MemoryOffer) -> None:
        """Opens the folder that a peer offers, if it is readable here and belongs to that peer."""
        found = await self._loop.run_in_executor(self._pool, shared_folder.find, offer.folder)
        if found is None or self._peers.get(peer) is not state:
            return
        path, secret = found
        if not hmac.compare_digest(offer.owned, proof(secret, "own", offer.nonce, peer, self._me)):
            self._misbehaved(peer, "offered a folder that is not its own")
            return
        state.path, state.store = path, Path(offer.store)
        state.source = Segments(path, "none", self._settings.held_bytes_max, self._settings.held_count_max)
        self._send(peer, encode(MemoryProof(proof(secret, "read", offer.nonce, self._me, peer))))

    # --- buffers ---------------------------------------------------------------------------------------------------

    def place(self, peer: PeerId, buffer: Buffer, later: Later | None = None) -> SegmentRef | None:
        """Writes a buffer into a segment for that peer; None if it has to go over the link."""
        view = memoryview(buffer).cast("B")
        if view.nbytes < self._settings.bytes_min or self._out is None or not self.shares_memory_with(peer):
            return None
        place = self._out.place_all([view], peer, later)[0][0]
        if isinstance(place, int):
            return None
        self.passed_bytes += view.nbytes
        return place

    def view(self, peer: PeerId, ref: SegmentRef) -> Buffer:
        """The bytes that a peer has written for this one. Raises SegmentError."""
        state = self._peers.get(peer)
        if state is None or state.source is None:
            raise SegmentError("memory that is not shared")
        source = state.source
        view: Buffer = source.view(ref, peer)
        held = [each.source.held for each in self._peers.values() if each.source is not None]
        if (
            sum(count for count, _ in held) > self._settings.held_count_max
            or sum(size for _, size in held) > self._settings.held_bytes_max
        ):
            view = bytes(view)
        self.taken_bytes += ref.size
        self._schedule_free(FREE_FIRST_S)
        return view

    def _schedule_free(self, wait_s: float) -> None:
        if self._timer is not None:
            if self._timer.when() <= self._loop.time() + wait_s:
                return
            self._timer.cancel()
        self._free_wait_s = wait_s
        self._timer = self._loop.call_later(wait_s, self._free)

    def _free(self) -> None:
        """Reports segments that are no longer in use; repeats while some are, or while a report could not be sent."""
        self._timer = None
        again = reported = False
        for peer, state in self._peers.items():
            if state.source is None:
                continue
            state.freed += state.source.take_dropped(peer)
            while state.freed and self._send(peer, encode(MemoryFreed(state.freed[:NAMES_MAX]))):
                del state.freed[:NAMES_MAX]
                reported = True
            again = again or bool(state.freed) or state.source.held[0] > 0
        if again:
            self._schedule_free(FREE_FIRST_S if reported else min(2 * self._free_wait_s, FREE_LAST_S))
