"""The streams that carry the runs of one job: one for all devices, and one for runs that need this device."""

from __future__ import annotations

import threading
import uuid
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from meshwit.bench.program_requirements import installed_requirement
from meshwit.bench.resources import Resources
from meshwit.client.jobs.borrowing import NEEDS_PEER
from meshwit.client.streams import WINDOW_MAX, Stream
from meshwit.codec import Codec
from meshwit.events import Borrowed, PeersLeftOut, Printed, StreamEvent
from meshwit.lazy import lazy_module
from meshwit.model.borrowed_work import BorrowedWork
from meshwit.model.job_environment import current_environment
from meshwit.model.job_options import JobOptions
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.calling_program import CallingProgram

if TYPE_CHECKING:
    from meshwit.client import session
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.executor import remote_streams
    from meshwit.peer.control import job_messages
else:
    session, job_messages = lazy_module("meshwit.client.session"), lazy_module("meshwit.peer.control.job_messages")
    remote_streams = lazy_module("meshwit.client.executor.remote_streams")

ACTIVITY: Final = "Program.Execute"


class Placement(NamedTuple):
    """Where runs may go.

    Attributes:
        program: devices without it are left out.
        duplicates: a slow run may start again on a faster device.
        queue: the job's place in the queue; None runs it beside its owner's first job.
    """

    requires: str = ""
    resources: Resources = Resources()
    program: str = ""
    duplicates: bool = False
    queue: JobOptions | None = None


class RunStreams:
    """Opens streams on first use. Thread-safe.

    Args:
        peer: leads the job; None to run in this process alone.
        name: of the job.
        warn: receives a line for each device that is left out, and each reason for waiting.
    """

    def __init__(
        self, peer: ControlClient | None, name: str, placement: Placement, warn: Callable[[str], None]
    ) -> None:
        self.peer = peer
        self.borrows, self.borrowed = placement.queue is not None and placement.queue.borrow, BorrowedWork()
        if self.borrows and peer is None:
            raise PeerError(*NEEDS_PEER)
        self.store = BlobStore(user_folder())
        self._placement, self._warn = placement, warn
        self._calling = CallingProgram(uuid.uuid4().hex, environment=current_environment().variables, name=name)
        self._lock = threading.Lock()
        self._streams: dict[bool, Stream] = {}
        self._left_out: set[str] = set()
        members = peer.peers() if peer else []
        self.home = next((each.name for each in members if each.me), "")
        self.is_alone = sum(each.state == "alive" for each in members) <= 1

    def stream(self, *, at_home: bool = False) -> Stream:
        """The stream for a run. Raises PeerError, and ValueError for an invalid requirement."""
        at_home = at_home and self.peer is not None
        with self._lock:
            if at_home not in self._streams:
                stream = self._streams[at_home] = self._open(at_home)
                stream.window_min = WINDOW_MAX  # the caller limits what it submits
            return self._streams[at_home]

    def end(self, *, cancel: bool) -> None:
        """End the job; with `cancel`, running programs are killed."""
        with self._lock:
            for stream in self._streams.values():
                (stream.cancel if cancel else stream.close)()
            for stream in self._streams.values():
                stream.wait(timeout_s=10)

    def _open(self, at_home: bool) -> Stream:
        requires, resources, program, duplicates, queue = self._placement
        if self.peer is None:
            stream = session.stream(ACTIVITY, requires=requires, calling=self._calling, **resources.keywords())
            stream.on_event = self._show
            return stream
        devices = installed_requirement(program) if program else ""
        if devices and self.is_alone:
            devices = f"{devices} or home"  # the shell reports a missing program
        requires = " and ".join(f"({each})" for each in (requires, "home" if at_home else devices) if each)
        asked = job_messages.OpenStream(
            activity=ACTIVITY,
            requires=requires,
            resources=resources,
            calling=self._calling,
            duplicates=duplicates,
            queue=queue,
        )
        on_event = (lambda _: None) if at_home else self._show
        return remote_streams.open_stream(self.peer, asked, Codec([self.store.wire_type()]), on_event)

    def _show(self, event: StreamEvent) -> None:
        if isinstance(event, Borrowed):
            self.borrowed.note(event)
        if isinstance(event, Printed) and event.item is None:
            self._warn(event.text.strip())
        for name, reason in event.peers.items() if isinstance(event, PeersLeftOut) else ():
            if name not in self._left_out:
                self._left_out.add(name)
                self._warn(f"{name} is left out: it {reason}")
