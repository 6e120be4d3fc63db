"""The streams that carry the runs of one job: one for all devices, and one for runs that need this device.

When a device is left out, a new stream without it takes over from the first.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import CancelledError
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.bench.program_requirements import installed_requirement, undecided, with_program_names
from meshwit.bench.requirements import parse_requirement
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
from meshwit.programs.caller_folder import CallerFolder
from meshwit.programs.messages import HOME_VARIABLE, Packed
from meshwit.workspace.folder_listing import Audience

if TYPE_CHECKING:
    from meshwit.client import session
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.executor import remote_streams
    from meshwit.peer.control import job_messages
else:
    session, job_messages = lazy_module("meshwit.client.session"), lazy_module("meshwit.peer.control.job_messages")
    remote_streams = lazy_module("meshwit.client.executor.remote_streams")

ACTIVITY: Final = "Program.Execute"
_UNVALIDATING: Final = "0.1.1"
LEFTOVERS_S: Final = 15.0
"""How long an interrupted job waits for the files of its unfinished runs."""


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

    Attributes:
        folder: prepares the runs, for the devices that may get them.
        outdated: the devices of the release whose copies reveal little about a run.
        has_home: False if this device is known not to meet the job's requirements.
    """

    def __init__(
        self, peer: ControlClient | None, name: str, placement: Placement, warn: Callable[[str], None]
    ) -> None:
        self.peer = peer
        self.borrows, self.borrowed = placement.queue is not None and placement.queue.borrow, BorrowedWork()
        if self.borrows and peer is None:
            raise PeerError(*NEEDS_PEER)
        self.store = BlobStore(user_folder())
        self.name, self.warn, self._placement = name, warn, placement
        self._lock = threading.Lock()
        self._streams: dict[str, Stream] = {}
        self._left_out: set[str] = set()
        self._excluded: list[str] = []
        members = peer.peers() if peer else []
        self.home = next((member.name for member in members if member.me), "")
        self._alive = [member.name for member in members if member.state == "alive"]
        self.outdated = [
            member.name for member in members if member.state == "alive" and member.version == _UNVALIDATING
        ]
        self.is_alone = len(self._alive) <= 1
        is_private = not self.borrows and all(member.own or member.me or member.state == "left" for member in members)
        self._is_private = is_private or placement.requires.strip() == "mine"
        audience = Audience.HOME if peer is None else Audience.OWNER if self._is_private else Audience.OTHERS
        self.folder = CallerFolder(Path.cwd(), self.store, dict(os.environ), audience)
        home = {HOME_VARIABLE: f"{self.folder.secret}:{os.fsencode(self.folder.folder).hex()}"}
        self._calling = CallingProgram(uuid.uuid4().hex, environment=current_environment().variables | home, name=name)
        offered = next((member.capabilities for member in members if member.me), {})
        self.has_home = peer is None or self._may_run_here(offered)
        self.folder.is_unrestricted = self.has_home and placement.requires.strip() in ("", "mine")

    @property
    def slots(self) -> int:
        """How many runs can work at the same time, as far as is known."""
        return max(stream.slots for stream in list(self._streams.values()))

    def stream(self, *, at_home: bool = False) -> Stream:
        """The stream for a run. Raises PeerError, and ValueError for an invalid requirement."""
        if self.peer is None:
            devices = ""
        else:
            devices = "home" if at_home else " and ".join(f"not peer == {name!r}" for name in self._excluded)
        with self._lock:
            if devices not in self._streams:
                stream = self._streams[devices] = self._open(devices, self._placement)
                stream.window_min = WINDOW_MAX  # the caller limits what it submits
            return self._streams[devices]

    def leave_out(self, reasons: Mapping[str, str]) -> None:
        """Give these devices no further runs."""
        for name, reason in reasons.items():
            if name not in self._excluded and name != self.home and name in self._name_members():
                self._excluded.append(name)
                self.warn(f"{name} is left out: {reason}")

    def end(self, *, cancel: bool) -> None:
        """End the job; with `cancel`, running programs are killed."""
        with self._lock:
            for stream in self._streams.values():
                (stream.cancel if cancel else stream.close)()
            for stream in self._streams.values():
                stream.wait(timeout_s=10)

    def ask_each_device(self, request: Packed) -> Iterator[Any]:
        """After `end`: the replies of the owner's devices that answer a request in time."""
        with contextlib.suppress(PeerError), contextlib.ExitStack() as stack:
            futures, deadline = [], time.monotonic() + LEFTOVERS_S
            for devices in [f"peer == {name!r}" for name in self._name_members(only_own=True)] if self.peer else [""]:
                stack.callback((stream := self._open(devices, Placement())).cancel)
                stream.report(uncounted=1)
                futures.append(stream.submit(request))
                stream.close()
            for future in futures:
                with contextlib.suppress(Exception, CancelledError):
                    yield future.result(max(0.0, deadline - time.monotonic()))

    def _name_members(self, *, only_own: bool = False) -> list[str]:
        members = (
            [member for member in self.peer.peers() if member.own or member.me or not only_own] if self.peer else []
        )
        return [member.name for member in members if member.state == "alive" and "\\" not in repr(member.name)]

    def _may_run_here(self, capabilities: Mapping[str, object]) -> bool:
        requires, _, program, *_ = self._placement
        if program and not shutil.which(program):
            return False
        if not requires:
            return True
        offered = {**capabilities, "home": True, "mine": True, "runs_code": True}
        requirement = with_program_names(parse_requirement(requires), offered.__contains__)
        return undecided(requirement, offered) is not None

    def _open(self, devices: str, placement: Placement) -> Stream:
        requires, resources, program, duplicates, queue = placement
        if self.peer is None:
            stream = session.stream(ACTIVITY, requires=requires, calling=self._calling, **resources.keywords())
            stream.on_event = self._show
            return stream
        installed = installed_requirement(program) if program and devices != "home" else ""
        if installed and self.is_alone:
            installed = f"{installed} or home"  # the shell reports a missing program
        parts = requires, devices, installed, "mine" if self._is_private else ""
        asked = job_messages.OpenStream(
            activity=ACTIVITY,
            requires=" and ".join(f"({part})" for part in parts if part),
            resources=resources,
            calling=self._calling,
            duplicates=duplicates,
            queue=queue,
        )
        on_event = (lambda _: None) if devices == "home" else self._show
        return remote_streams.open_stream(self.peer, asked, Codec([self.store.wire_type()]), on_event)

    def _show(self, event: StreamEvent) -> None:
        if isinstance(event, Borrowed):
            self.borrowed.note(event)
        if isinstance(event, Printed) and event.item is None:
            self.warn(event.text.strip())
        for name, reason in event.peers.items() if isinstance(event, PeersLeftOut) else ():
            if name not in self._left_out:
                self._left_out.add(name)
                self.warn(f"{name} is left out: it {reason}")
