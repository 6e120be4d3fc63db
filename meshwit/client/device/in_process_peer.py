"""A peer inside the process of a command, for a device that is a member of a mesh but has no running peer.

It is the same peer as that of `meshwit up`, silent and on a thread of its own: it takes part in the mesh, works for all
members, and has a control API, which the command uses as it would use that of any other peer. It starts on first need
within `in_process_peer()`, and has left the mesh when that block ends. On a device that is in no mesh nothing happens.

`peer_thread` runs it. Shell.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from meshwit.client import console
from meshwit.lazy import lazy_module
from meshwit.model.display_text import sanitize
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.peer_options import UpError
from meshwit.peer.trust.errors import ProfileHeldError

if TYPE_CHECKING:
    from meshwit.client.connection import control_client
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.device import peer_thread
else:  # a command that finds a running peer needs none of them
    control_client = lazy_module("meshwit.client.connection.control_client")
    peer_thread = lazy_module("meshwit.client.device.peer_thread")

OTHER_PEER_WITHIN_S: Final = runtime_file.STARTS_WITHIN_S
"""The wait for a peer that holds the profile without a runtime file: while it loads its modules, or stops."""
LOOK_AT_JOBS_EVERY_S: Final = 0.2
MESSAGE_AT_LOOK: Final = 3
"""Delay the message until this poll: a job may have just finished or gained a standby."""


class InProcessPeerBlock:
    """The state of one `in_process_peer()` block.

    Attributes:
        patient: the end of the block waits for work that other programs of this device gave to the peer.
    """

    def __init__(self) -> None:
        self.patient = True
        self._peer: peer_thread.InProcessPeer | None = None

    @property
    def client(self) -> ControlClient | None:
        """The peer that was started in the block, while it answers."""
        return self._peer.client if self._peer is not None else None

    def ensure(self, say: Callable[[str], None]) -> ControlClient | None:
        """Start a peer, see `ensure_peer`."""
        self.end()
        folder = runtime_file.member_folder()
        if folder is None:
            return None
        until = time.monotonic() + OTHER_PEER_WITHIN_S
        while True:
            self._peer = peer_thread.InProcessPeer(folder)
            try:
                mesh = self._peer.start()
                say(sanitize(f"no peer is running here: this command joins {mesh.name} while it runs"))
                return self._peer.client
            except (UpError, PeerError) as error:
                self.end()
                if not _is_held(error) or time.monotonic() > until:
                    hint = f" ({error.hint})" if error.hint else ""
                    say(sanitize(f"cannot take part in the mesh: {error.message}{hint}"))
                    return None
            time.sleep(peer_thread.WAIT_SLICE_S)
            if (client := control_client.first_peer()) is not None:
                return client

    def wait_for_others(self) -> None:
        """Wait while the peer leads work for other local programs that would be lost with it."""
        looks = 0
        while self.patient and self._peer is not None and self._peer.irreplaceable:
            looks += 1
            if looks == MESSAGE_AT_LOOK:
                console.say(
                    "this command still leads work of other programs, which would end with it (Ctrl-C ends both)"
                )
            time.sleep(LOOK_AT_JOBS_EVERY_S)

    def end(self) -> None:
        """Stop the peer, if there is one."""
        peer, self._peer = self._peer, None
        if peer is not None:
            peer.stop()


_blocks: list[InProcessPeerBlock] = []
"""The blocks of this process: one per command, and a stack because blocks can be nested."""


@contextlib.contextmanager
def in_process_peer() -> Iterator[InProcessPeerBlock]:
    """A block in which `ensure_peer` may start a peer. The peer has left the mesh when the block ends, for whatever
    reason."""
    block = InProcessPeerBlock()
    _blocks.append(block)
    try:
        yield block
        block.wait_for_others()
    finally:
        _blocks.remove(block)
        block.end()


def ensure_peer(say: Callable[[str], None] = lambda _text: None) -> ControlClient | None:
    """The peer of this process, started if needed; None if this device is in no mesh, or the start fails.

    For use when no peer of the device answers. A peer that was killed does not hinder the start: its lock is free, and
    the new peer writes its own `control.json`. One that is just starting is waited for, and used instead.

    Args:
        say: receives messages for the person, one line each.
    """
    there = (block.client for block in reversed(_blocks))
    client = next((each for each in there if each is not None), None)
    return client or (_blocks[-1].ensure(say) if _blocks else None)


def _is_held(error: Exception) -> bool:
    return isinstance(error.__cause__, ProfileHeldError)
