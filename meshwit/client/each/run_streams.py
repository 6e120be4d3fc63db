"""The streams that carry the runs of one job: one for all devices, and one for runs that need this device.

When a device is left out, a new stream without it takes over from the first. Runs that only a file view can serve, and
those that cannot use one, have streams of their own too. So do runs whose tools differ on some devices' systems.
"""

import contextlib
import enum
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import msgspec

from meshwit.bench.cores import ALL_CORES, usable_cores
from meshwit.client import slot_sharing
from meshwit.client.file_view_offer import choose_terms, list_copying, list_eligible
from meshwit.client.jobs.borrowing_consent import NEEDS_PEER
from meshwit.client.local_fallback_notice import is_in_task
from meshwit.client.streams import WINDOW_MAX, Stream
from meshwit.codec import Codec
from meshwit.events import Borrowed, PeersLeftOut, Printed, StreamEvent
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.files.live_output import OutputChunk
from meshwit.lazy import lazy_module
from meshwit.model.display_text import group_reasons
from meshwit.model.job_options import JobOptions
from meshwit.model.job_variables import current_environment
from meshwit.model.time_account import TimeAccount
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import PeerView
from meshwit.peer.protocol.items import RunningQuery
from meshwit.programs.messages import HOME_VARIABLE, Packed
from meshwit.programs.portability.differing_tools import ANY_SYSTEM, LikeSystems
from meshwit.programs.portability.git_tools import find_program
from meshwit.programs.run_preparation import CallerFolder
from meshwit.pycall.caller_context import CallerContext
from meshwit.reporting.borrowed_work import BorrowedWork
from meshwit.requirements.canonical_form import list_conditions
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import (
    PROGRAM,
    conditions,
    expand_program_names,
    installed_requirement,
    undecided_conditions,
)
from meshwit.requirements.resources import Resources
from meshwit.workspace.file_view.availability import (
    FILE_VIEW,
    OBSTACLE,
    CallerView,
    require_live_paths,
    require_local_paths,
    require_view,
)
from meshwit.workspace.file_view.view_or_copy import explain_copying
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.paths import display_path

if TYPE_CHECKING:
    from meshwit.client import session
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.client.each import run_pool
    from meshwit.client.each.python_commands.offer import PythonOffer
    from meshwit.client.executor import remote_streams
    from meshwit.client.executor.local_streams import LocalStream
    from meshwit.peer.control import job_messages
else:
    session, job_messages = lazy_module("meshwit.client.session"), lazy_module("meshwit.peer.control.job_messages")
    run_pool = lazy_module("meshwit.client.each.run_pool")
    remote_streams = lazy_module("meshwit.client.executor.remote_streams")

ACTIVITY: Final = "Program.Execute"
SURVEY_S: Final = 3.0
"""A device that joins during a job, and needs copies, gets runs after this time."""
LEFTOVERS_S: Final = 15.0
"""How long an interrupted job waits for the files of its unfinished runs."""


class FileMeans(enum.Enum):
    """How the runs of a stream can get their files on another device."""

    COPY = enum.auto()
    VIEW = enum.auto()
    EITHER = enum.auto()


class Placement(NamedTuple):
    """Where runs may go.

    Attributes:
        program: devices without it are left out.
        duplicates: a slow run may start again on a faster device.
        queue: the job's place in the queue; None runs it beside its owner's first job.
        local_paths: a device must have these.
        is_attached: runs have a `RunAttachment`, and use only their owner's devices.
        uses_free_cores: a run may use those of its device, although it takes only one slot.
        has_live_paths: a device must be able to send files while a run works.
        python: describes the command's interpreter, if it has one, to the devices that use copies.
    """

    requires: str = ""
    resources: Resources = Resources()
    program: str = ""
    duplicates: bool = False
    queue: JobOptions | None = None
    local_paths: tuple[bytes, ...] = ()
    is_attached: bool = False
    uses_free_cores: bool = False
    has_live_paths: bool = False
    python: Callable[[], PythonOffer] | None = None


class RunStreams:
    """Opens streams on first use. Thread-safe.

    Args:
        peer: leads the job; None to run in this process alone.
        name: of the job.
        warn: receives a line for each device that is left out, and each reason for waiting.
        command: what `meshwit status` shows as the job's command.

    Attributes:
        folder: prepares the runs, for the devices that may get them.
        has_home: False if this device is known not to meet the job's requirements.
        home_obstacle: why this device cannot mount a view, if its peer knows.
        has_viewing_peers: another device of the owner can run attached programs in a view.
        copying: the other devices that may get runs but use no view, with the reasons, if the job offers one.
        systems: the `os` of each member, by name.
        unusable: the devices that were left out although the job allows them, with the reasons.
        alert: receives the warnings that must be shown even if `warn` shows nothing, such as that of a lost device.
    """

    def __init__(
        self,
        peer: ControlClient | None,
        name: str,
        placement: Placement,
        warn: Callable[[str], None],
        command: str = "",
    ) -> None:
        self.peer = peer
        self._command = os.fsencode(command).decode(errors="replace")
        self.borrows, self.borrowed = placement.queue is not None and placement.queue.borrow, BorrowedWork()
        if self.borrows and peer is None:
            raise PeerError(*NEEDS_PEER)
        self.store = BlobStore(user_folder())
        self.name, self.warn, self._placement = name, warn, placement
        self.alert = warn
        self.title = (placement.queue.title if placement.queue else "") or name
        self._lock = threading.Lock()
        self._streams: dict[tuple[str, FileMeans, Resources, bool], Stream] = {}
        self._slots_min = 0
        self._pool: run_pool.RunPool | None = None
        self._left_out: set[str] = set()
        self._excluded: list[str] = []
        self.unusable: dict[str, str] = {}
        members = peer.peers() if peer else []
        self.home = next((member.name for member in members if member.me), "")
        self._alive = [member.name for member in members if member.state == "alive"]
        self._home_slots = next((member.slots for member in members if member.me), 0)
        self._mesh_slots = sum(member.slots for member in members if member.state == "alive")
        self.is_alone = len(self._alive) <= 1
        is_private = not self.borrows and all(member.own or member.me or member.state == "left" for member in members)
        is_private |= placement.is_attached
        self._is_private = is_private or placement.requires.strip() == "mine" or bool(placement.local_paths)
        audience = Audience.HOME if peer is None else Audience.OWNER if self._is_private else Audience.OTHERS
        self.folder = CallerFolder(Path.cwd(), self.store, dict(os.environ), audience)
        self.folder.takes_transient = not self.borrows
        asked = placement.requires, placement.resources.requirement
        self.folder.requirements = list_conditions(*map(parse_requirement, asked))
        home = {HOME_VARIABLE: f"{self.folder.secret}:{os.fsencode(self.folder.folder).hex()}"}
        self._calling = CallerContext(uuid.uuid4().hex, environment=current_environment().variables | home, name=name)
        offered = next((member.capabilities for member in members if member.me), {})
        self.has_home = peer is None or self._may_run_here(offered)
        self.folder.is_unrestricted = self.has_home and placement.requires.strip() in ("", "mine")
        self.folder.view = None if is_in_task() else choose_terms(placement.requires, members, placement.program)
        if placement.has_live_paths and not (self.folder.view or self.has_home):
            raise ValueError("this job has no file view, so it can have live files only if it runs on this device")
        self._for_live = require_live_paths(self.folder.view) if peer and placement.has_live_paths else ""
        self.home_obstacle = str(offered.get(OBSTACLE, ""))
        self._has_clusters = slot_sharing.has_clusters(peer)
        self._survey(members)

    def _survey(self, members: Sequence[PeerView]) -> None:
        view = self.folder.view
        self.copying = list_copying(self._placement.requires, members, view.arch) if view else {}
        self.has_viewing_peers = view is not None and any(
            not explain_copying(member.capabilities, view.arch) for member in _select_own_others(members)
        )
        self.systems = {member.name: str(member.capabilities.get("os", "")) for member in members}
        self.folder.system.offered = self._list_offered(members)
        self._surveyed_at = time.monotonic()

    def _list_offered(self, members: Sequence[PeerView]) -> set[str]:
        """See `CallerTools.offered`. It is empty if the job is about a program that only other devices have."""
        requires, resources, program, *_ = self._placement
        requires = " and ".join(f"({part})" for part in (requires, resources.requirement) if part)
        known = {name for member in members for name in member.capabilities}
        names = (
            part.name for part in conditions(expand_program_names(parse_requirement(requires), known.__contains__))
        )
        programs = [program, *(name.removeprefix(PROGRAM) for name in names if name.startswith(PROGRAM))]
        if not all(map(find_program, filter(None, programs))):
            return set()
        eligible = (member for member in list_eligible(requires, members) if self.has_home or not member.me)
        return {self.systems[member.name] for member in eligible if member.own or member.me or not self._is_private}

    @property
    def may_be_copied(self) -> bool:
        """Whether a run may go to a device that has no view."""
        if self.folder.view is None or self.peer is None or self.folder.view.is_required:
            return self.folder.view is None
        if time.monotonic() - self._surveyed_at > SURVEY_S:
            self._survey(self.peer.peers())
        return self.borrows or self._has_clusters or bool(self.copying.keys() - self._excluded)

    @property
    def is_attached(self) -> bool:
        """See `Placement`."""
        return self._placement.is_attached

    @property
    def variables(self) -> Mapping[str, str]:
        """Those that the runs get."""
        return self._calling.environment

    @property
    def job(self) -> str:
        """The id under which the job is listed, once it has a stream; empty without a peer."""
        return self._calling.continues or next(iter(self._streams.values())).id

    @contextlib.contextmanager
    def use_local_processes(self, jobs: int = 0) -> Iterator[None]:
        """Surrounds the only job of a process. It then starts no in-process peer, unless it has requirements.

        `jobs` is the number of runs at a time, if that exceeds the cores.
        """
        if self.peer or self._placement.requires or self._placement.resources != Resources():
            yield
            return
        with contextlib.closing(run_pool.RunPool(self.store, jobs)) as self._pool:
            yield

    def continue_job(self, job: str) -> None:
        """Before the first stream: take the place of a job that has ended."""
        self._calling = msgspec.structs.replace(self._calling, continues=job)

    @property
    def slots(self) -> int:
        """How many runs can work at the same time, as far as is known."""
        return max(self._slots_min, *(stream.slots for stream in list(self._streams.values())))

    def count_slots(self, *, at_home: bool) -> int:
        """Before the first run: the slots of the devices that may get runs."""
        slots = self.stream(at_home=at_home).slots
        if self._pool is not None:
            return usable_cores()
        # In a large mesh, a new stream knows only the first few devices.
        is_open_to_all = not (at_home or self._placement.requires or self._placement.resources.kinds)
        return max(slots, self._mesh_slots) if is_open_to_all else slots

    def count_per_slot(self, jobs: int, slots: int) -> int:
        """How many runs must share a slot for `jobs` to work at a time; 0 if none, or if more slots may arrive."""
        return 0 if self.borrows else slot_sharing.count_per_slot(jobs, slots, self.peer)

    def oversubscribe(self, jobs: int, slots: int) -> None:
        """Before the first run: let the runs share these slots, so that `jobs` of them work at a time."""
        if self.peer is None:
            if jobs > self.slots:
                self.warn(f"at most {self.slots} runs work at a time on this device")
        elif count := self.count_per_slot(jobs, slots):
            resources = msgspec.structs.replace(self._placement.resources, tasks_per_slot=count)
            self._placement, self._slots_min = self._placement._replace(resources=resources), jobs

    @property
    def duplicates(self) -> bool:
        """Whether a slow run may start again on another device."""
        return self._placement.duplicates and self.peer is not None

    def forbid_duplicates(self) -> None:
        """Let further runs start only once."""
        self._placement = self._placement._replace(duplicates=False)

    def stream(
        self,
        *,
        at_home: bool = False,
        away: bool = False,
        means: FileMeans | None = None,
        like: LikeSystems = ANY_SYSTEM,
        is_private: bool = False,
    ) -> Stream:
        """The stream for a run, by default for most. One that `is_private` goes only to the owner's devices.

        Raises:
            PeerError: it cannot be opened.
            ValueError: the requirement is invalid.
        """
        if means is None:
            means = FileMeans.EITHER if self.may_be_copied else FileMeans.VIEW
        if self.peer is None or at_home or self.folder.view is None:
            means = FileMeans.COPY
        # A device that the survey has missed refuses such a run itself.
        systems = [] if all(map(like.admits, self.folder.system.offered or ())) else [f"({like.requirement})"]
        if systems:  # `JobNotices` names the tool, which says more than the requirement
            self._left_out.update(name for name, system in self.systems.items() if not like.admits(system))
        owners = [condition for condition, applies in (("not home", away), ("mine", is_private)) if applies]
        others = " and ".join([*systems, *(f"not peer == {name!r}" for name in self._excluded), *owners])
        key = "home" if at_home and self.peer else others, means, self._placement.resources, self.duplicates
        with self._lock:
            if key not in self._streams:
                stream = self._streams[key] = self._open(key[0], self._placement, means)
                stream.window_min = WINDOW_MAX  # the caller limits what it submits
            return self._streams[key]

    def report_contested(self, path: bytes) -> None:
        """Keep the attempts that were submitted with private versions of a file from connecting."""
        with self._lock:
            for stream in self._streams.values():
                stream.report_contested(path)

    def read_running(self, query: RunningQuery) -> dict[int, OutputChunk]:
        """Further output of the running runs, by number. Raises PeerError."""
        with self._lock:
            first = next(iter(self._streams.values()))
        if self.peer is None:
            return cast("LocalStream | run_pool.PoolStream", first).read_running(query)
        return self.peer.call(f"jobs/{first.id}/running-output", dict[int, OutputChunk], msgspec.to_builtins(query))

    def read_times(self) -> TimeAccount | None:
        """Ask where the time of the job went. Returns None without a peer, or with one that does not know."""
        if self.peer is not None:
            with contextlib.suppress(PeerError):
                return self.peer.call(f"jobs/{self.job}/times", TimeAccount)
        return None

    def exclude_devices(self, reasons: Mapping[str, str]) -> None:
        """Give these devices no further runs."""
        for name, reason in reasons.items():
            if name not in self._excluded and name != self.home and name in self._name_members():
                self._excluded.append(name)
                self._left_out.add(name)  # the next stream would report its new requirement as a second reason
                self.unusable[name] = reason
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
        with contextlib.suppress(PeerError):
            targets = [f"peer == {name!r}" for name in self._name_members(only_own=True)] if self.peer else [""]
            yield from self._ask(request, LEFTOVERS_S, targets)

    def ask_own_devices(self, request: Packed, timeout_s: float, names: Sequence[str] = ()) -> Iterator[Any]:
        """See `OwnDevices`. Only a device with a file view has a run cache."""
        with contextlib.suppress(PeerError):
            members = self.peer.peers() if self.peer and not self.is_alone else []
            asked = names or [member.name for member in _select_own_others(members) if FILE_VIEW in member.capabilities]
            targets = [f"mine and peer == {name!r}" for name in asked if "\\" not in repr(name)]
            yield from self._ask(request, timeout_s, targets)

    def _ask(self, request: Packed, timeout_s: float, targets: Sequence[str]) -> Iterator[Any]:
        with contextlib.ExitStack() as stack:
            futures, deadline = [], time.monotonic() + timeout_s
            for devices in targets:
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
        if (program and not find_program(program)) or not all(map(os.path.exists, self._placement.local_paths)):
            return False
        if not requires:
            return True
        offered = {**capabilities, "home": True, "mine": True, "runs_code": True}
        requirement = expand_program_names(parse_requirement(requires), offered.__contains__)
        return undecided_conditions(requirement, offered) is not None

    def _open(self, devices: str, placement: Placement, means: FileMeans = FileMeans.COPY) -> Stream:
        requires, resources, program, duplicates, queue, local_paths, *_ = placement
        if self._pool is not None:
            return self._pool.open_stream(self._calling.environment)
        if placement.uses_free_cores:  # without a peer, nothing else wants them
            resources = msgspec.structs.replace(resources, cores=0 if self.peer else ALL_CORES, threads=ALL_CORES)
        if self.peer is None:
            stream = session.stream(ACTIVITY, requires=requires, calling=self._calling, **resources.keywords())
            stream.on_event = self._show
            return stream
        installed = installed_requirement(program) if program and devices != "home" else ""
        if installed and self.is_alone:
            installed = f"{installed} or home"  # the shell reports a missing program
        if placement.is_attached and devices == "home":  # with fewer cores, the command is only slower
            resources = msgspec.structs.replace(resources, cores=min(resources.cores, self._home_slots))
        calling = self._calling
        stays_here = devices == "home" or (placement.is_attached and self.is_alone)
        if placement.python and means is not FileMeans.VIEW and not stays_here:
            calling, installed = placement.python().extend(calling, program, installed)
        if (terms := self.folder.view) and means is not FileMeans.COPY:
            has_copies = means is FileMeans.EITHER
            other_way = installed if has_copies else "home"
            installed = other_way and f"{other_way} or ({require_view(terms.arch)})"
            view = CallerView(terms, os.fsencode(self.folder.folder), has_copies=has_copies)
            calling = msgspec.structs.replace(calling, view=view)
        parts = (
            requires,
            devices,
            installed,
            require_local_paths(local_paths),
            self._for_live if placement.has_live_paths else "",
            "mine" if self._is_private else "",
        )
        asked = job_messages.OpenStream(
            activity=ACTIVITY,
            requires=" and ".join(f"({part})" for part in parts if part),
            resources=resources,
            calling=calling,
            duplicates=duplicates,
            queue=queue,
            command=self._command,
            folder=display_path(os.fsencode(self.folder.folder)),
        )
        on_event = self._show_alert if devices.endswith("home") else self._show
        return remote_streams.open_stream(self.peer, asked, Codec([self.store.wire_type()]), on_event)

    def _show_alert(self, event: StreamEvent) -> None:
        if isinstance(event, Printed) and event.item is None and event.code:
            self.alert(event.text.strip())

    def _show(self, event: StreamEvent) -> None:
        self._show_alert(event)
        if isinstance(event, Borrowed):
            self.borrowed.note(event)
        if isinstance(event, Printed) and event.item is None and not event.code:
            self.warn(f"{event.peer}: {event.text.strip()}" if event.peer else event.text.strip())
        if isinstance(event, PeersLeftOut):
            reasons = {name: reason for name, reason in event.peers.items() if name not in self._left_out}
            self._left_out.update(reasons)
            self.unusable |= {name: f"it {reason}" for name, reason in reasons.items() if not self._placement.requires}
            for names, reason in group_reasons(reasons):
                self.warn(
                    f"{names} is left out: it {reason}" if names in reasons else f"{names} are left out: each {reason}"
                )


def _select_own_others(members: Sequence[PeerView]) -> list[PeerView]:
    return [member for member in members if member.own and not member.me and member.state == "alive"]
