"""The client of the control API: small, quick to import and synchronous, for the command line.

The token is sent only to the port in a `control.json` of the user's own home folder. A file whose process is gone is
ignored, since another program may listen on that port by now.
"""

import contextlib
import json
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import msgspec

from meshwit.client.connection.event_reader import MESH_EVENTS, EventReader
from meshwit.lazy import lazy_module
from meshwit.model.job_variables import current_environment
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import (
    Finding,
    InviteKind,
    InviteView,
    JobView,
    MeshEvent,
    MeshView,
    PeerError,
    PeerView,
    RateView,
)
from meshwit.peer.control.runtime_file import RuntimeFile
from meshwit.peer.control.views import (
    DeviceLimits,
    DeviceLimitsView,
    May,
    PersonChange,
    PersonView,
    QueueView,
    RoleName,
    SharedLink,
    ShareView,
    UsageQuery,
    UsageRow,
)
from meshwit.system import SYSTEM
from meshwit.version import PROTOCOL

if TYPE_CHECKING:
    from http import client as http_client

    import psutil

    from meshwit import events as job_event
else:
    job_event = lazy_module("meshwit.events")
    http_client, psutil = lazy_module("http.client"), lazy_module("psutil")


ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024
ANSWER_TIMEOUT_S: Final = 5.0
_ENVIRONMENT_BYTES_MAX: Final = 60_000
"""A request has 64 KiB at most."""
LONG_TIMEOUT_S: Final = 60.0
"""Requests that search the network or wait for other peers may take this long."""
MEASURE_TIMEOUT_S: Final = 300.0
"""Measuring the device or an activity may take this long, including the wait for earlier measurements."""
_FROZEN_ROUTES: Final = ("down", "finish-tasks")
"""These never change, so that a new installation can stop the peer of the previous one."""


class NoAnswerError(PeerError):
    """No peer responds, or the responder is not this user's peer."""


class SilentPeerError(NoAnswerError):
    """A peer has accepted the connection, but does not answer in time."""


class OtherVersionError(PeerError):
    """The peer runs another meshwit than this program, with another protocol or without the route."""

    def __str__(self) -> str:
        return f"{self.message}; {self.hint}"  # a Python program shows nothing else


class ControlClient:
    """A client of one running peer.

    Args:
        folder: its profile folder.
        runtime: the content of `control.json` there.
    """

    def __init__(self, folder: Path, runtime: RuntimeFile) -> None:
        self.folder = folder
        self.runtime = runtime

    def check_protocol(self) -> None:
        """Raise OtherVersionError unless this program can work with the peer."""
        if (theirs := self.runtime.protocol) == PROTOCOL:
            return
        message = f"the peer of this device uses protocol {theirs} of meshwit, and this program uses {PROTOCOL}"
        if theirs < PROTOCOL:
            raise OtherVersionError(message, "restart it from this installation: meshwit down, then meshwit up")
        raise OtherVersionError(message, "install the peer's version of meshwit for this program")

    def mesh(self) -> MeshView:
        """The state of the mesh. All calls raise PeerError, and NoAnswerError if the peer is gone."""
        return self._get("mesh", MeshView)

    def peers(self) -> list[PeerView]:
        """All known peers."""
        return self._get("peers", list[PeerView])

    def controllers(self) -> list[str]:
        """The references of the controllers that other devices can run for a job that starts at this peer."""
        return self._get("controllers", list[str])

    def doctor(self) -> list[Finding]:
        """Reasons that keep devices from seeing each other."""
        return self._get("doctor", list[Finding], LONG_TIMEOUT_S)

    def invite(
        self, kind: InviteKind = "code", hours: float = 24.0, *, mine: bool = False, role: RoleName | None = None
    ) -> InviteView:
        """Create an invitation; `mine` if it is for the same owner's devices."""
        return self._post("invite", {"kind": kind, "hours": hours, "mine": mine, "role": role}, InviteView)

    def approve(self, name: str, *, mine: bool = False, role: RoleName | None = None) -> str:
        """Admit a waiting device; `mine` if it has the same owner."""
        return self._post("approve", {"name": name, "mine": mine, "role": role}, str, LONG_TIMEOUT_S)

    def people(self) -> list[PersonView]:
        """The people of the mesh."""
        return self._get("people", list[PersonView])

    def change_person(self, change: PersonChange) -> str:
        """Set a person's role, weight or slot limit."""
        return self._post("people/set", msgspec.to_builtins(change), str, LONG_TIMEOUT_S)

    def remove_person(self, name: str) -> str:
        """Expel all devices of a person."""
        return self._post("people/remove", {"name": name}, str, LONG_TIMEOUT_S)

    def mine(self, name: str = "", *, end: bool = False) -> str:
        """Mark a member, or this device, as the owner's; `end` clears this device's owner."""
        return self._post("mine", {"name": name, "end": end}, str)

    def expel(self, name: str) -> str:
        """Remove a member permanently."""
        return self._post("expel", {"name": name}, str, LONG_TIMEOUT_S)

    def forget(self, name: str) -> str:
        """Remove a peer that is gone."""
        return self._post("forget", {"name": name}, str)

    def leave(self) -> str:
        """Leave the mesh permanently."""
        return self._post("leave", {}, str, LONG_TIMEOUT_S)

    def down(self) -> None:
        """Stop the peer, which may be gone before it has answered."""
        self._post("down", {}, object)

    def rest(self, seconds: float) -> str:
        """Stop working for other devices for this long; 0 resumes."""
        return self._post("rest", {"seconds": seconds}, str)

    def limit(self, slots: int) -> str:
        """Limit the number of concurrent tasks."""
        return self._post("limit", {"slots": slots}, str)

    def device_limits(self) -> list[DeviceLimitsView]:
        """The limits of the owner's devices."""
        return self._get("devices", list[DeviceLimitsView])

    def limit_device(self, name: str, limits: DeviceLimits) -> DeviceLimitsView:
        """Change the limits of one of the owner's devices; an empty name means this one."""
        return self._post(
            "devices/set", {"name": name, "limits": msgspec.to_builtins(limits)}, DeviceLimitsView, LONG_TIMEOUT_S
        )

    def bench(self) -> PeerView:
        """Measure the device now."""
        return self._post("bench", {}, PeerView, MEASURE_TIMEOUT_S)

    def rate(self, activity: str, *, refresh: bool = True) -> RateView:
        """The rate of the device at an activity: measured now, or the known one."""
        return self._post("rate", {"activity": activity, "refresh": refresh}, RateView, MEASURE_TIMEOUT_S)

    def need(self, activities: Sequence[str]) -> None:
        """Notify the peer that a job uses these activities."""
        self._post("need", {"activities": list(activities)}, object)

    def jobs(self) -> list[JobView]:
        """The jobs of the mesh, newest first."""
        return self._get("jobs", list[JobView], LONG_TIMEOUT_S)

    def jobs_like(self, like: str) -> list[JobView]:
        """Jobs with this name or id prefix, however many have finished since."""
        return self._post("find", {"like": like}, list[JobView], LONG_TIMEOUT_S)

    def explain(self, job: str, item: int | None = None) -> list[str]:
        """Explain a job's state or an item's placement, by job id."""
        return self._post("explain", {"job": job, "item": item}, list[str], LONG_TIMEOUT_S)

    def pause_job(self, job: str) -> None:
        """Pause a job, by its id: no new task starts."""
        self._post(f"jobs/{quote(job, safe='')}/pause", {}, object, LONG_TIMEOUT_S)

    def resume_job(self, job: str, again: bool | None = None, items: Iterable[int] | None = None) -> str:
        """Continue a job and return its id. For an interrupted or held job, `again` decides whether items that may have
        run run again. For one that has ended, `items` are those to compute again."""
        body = {"again": again, "items": None if items is None else list(items)}

        def resume() -> str:
            with contextlib.suppress(PeerError):  # the next request reports what prevents a resume
                asked = msgspec.structs.asdict(current_environment().within(_ENVIRONMENT_BYTES_MAX))
                self._post(f"jobs/{quote(job, safe='')}/surroundings", asked, object)
            return self._post(f"jobs/{quote(job, safe='')}/resume", body, str, LONG_TIMEOUT_S)

        return self.retry_on_restart(resume)

    def queue(self) -> QueueView:
        """The unfinished jobs in their order, and what each device is running."""
        return self._get("queue", QueueView, LONG_TIMEOUT_S)

    def edit_job(self, job: str, title: str | None = None, priority: int | None = None) -> JobView:
        """Change a job's title or priority, by its id."""
        return self._post(
            f"jobs/{quote(job, safe='')}/edit", {"title": title, "priority": priority}, JobView, LONG_TIMEOUT_S
        )

    def usage(self, asked: UsageQuery) -> list[UsageRow]:
        """Device hours, grouped as requested."""
        return self._post("usage", msgspec.to_builtins(asked), list[UsageRow], LONG_TIMEOUT_S)

    def cancel_job(self, job: str) -> None:
        """Cancel a job, by its id."""
        self._post(f"jobs/{quote(job, safe='')}/cancel", {}, object, LONG_TIMEOUT_S)

    def fetch(self, hash: str, size: int) -> None:
        """Have the peer fetch a file of a job's results, which is in the user's blob store afterwards."""
        with self._connection(MEASURE_TIMEOUT_S) as connection:
            response = self._send_request(connection, "GET", f"files/{hash}?size={size}", None)
            if response.status != 200:
                self._read_body(response)

    def metrics(self) -> str:
        """Mesh and job metrics in the Prometheus text format."""
        with self._connection(LONG_TIMEOUT_S) as connection:
            return self._read_body(self._send_request(connection, "GET", "metrics", None)).decode()

    def dashboard_url(self, behind: str = "") -> str:
        """The dashboard URL for a local browser, or `behind` a proxy; works once, within a minute."""
        page = self._post("page", {"behind": behind} if behind else {}, dict[str, Any])
        port = page.get("port") or self.runtime.port
        return f"{behind.rstrip('/') or f'http://127.0.0.1:{port}'}{page['path']}"

    def share_page(self, name: str, may: May) -> SharedLink:
        """Create a dashboard link for someone on another device."""
        return self._post("share", {"name": name, "may": may}, SharedLink)

    def unshare_page(self, name: str) -> None:
        """Revoke someone's link."""
        self._post("unshare", {"name": name}, Any)

    def page_shares(self) -> list[ShareView]:
        """List who has a dashboard link."""
        return self._get("shares", list[ShareView])

    def events(self, after: int | None = None) -> Iterator[MeshEvent | None]:
        """Events as they come, with None for each heartbeat between them; ends when the peer stops.

        The first heartbeat comes at once: no event after it is missed. The kept events `after` a number follow it.
        """
        return self._stream_events("events" if after is None else f"events?after={after}", MESH_EVENTS, LONG_TIMEOUT_S)

    def job_events(self, job: str, after: int = 0, idle_s: float | None = None) -> Iterator[job_event.JobEvent | None]:
        """Events of a job after the one with a number, with None for each heartbeat; ends with the job.

        Args:
            job: its id.
            idle_s: end after so long without an event, once the first has come.
        """
        decoder: msgspec.json.Decoder[job_event.JobEvent] = msgspec.json.Decoder(job_event.JobEvent)
        return self._stream_events(
            f"jobs/{quote(job, safe='')}/events?after={after}", decoder, idle_s or LONG_TIMEOUT_S
        )

    def _stream_events[A](self, name: str, decoder: msgspec.json.Decoder[A], idle_s: float) -> Iterator[A | None]:
        reader = EventReader(decoder)
        with self._connection(max(idle_s, ANSWER_TIMEOUT_S)) as connection:
            connection.connect()
            socket = connection.sock
            response = self._send_request(connection, "GET", name, None)
            self._read_body(response)
            while True:
                try:
                    text = response.read1(65536)
                except OSError, http_client.HTTPException, ValueError:
                    return
                if not text:
                    return
                socket.settimeout(idle_s)
                yield from reader.receive(text)

    def retry_on_restart[A](self, ask: Callable[[], A]) -> A:
        """Send a request, retrying if the peer restarted to load an installation. A peer restarts only when idle,
        and accepts no work in the meantime."""
        while True:
            try:
                return ask()
            except PeerError:
                runtime = runtime_file.read_after_restart(self.folder, self.runtime)
                if runtime is None:
                    raise
                self.runtime = runtime

    def has_stopped(self) -> bool:
        """True if the peer has removed its `control.json`, or its process has ended."""
        return runtime_file.read(self.folder) != self.runtime or not self.is_process_alive()

    def is_process_alive(self) -> bool:
        """True if its process runs; a zombie, which only waits for its parent, counts as ended."""
        try:
            return psutil.Process(self.runtime.pid).status() != psutil.STATUS_ZOMBIE
        except psutil.AccessDenied:
            return True
        except psutil.Error:
            return False

    # --- HTTP ----------------------------------------------------------------------------------------------------

    def call[A](self, route: str, form: type[A], body: dict[str, Any] | None = None) -> A:
        """Get a route, or post a body to it. For routes whose types most commands need not import."""
        return self._get(route, form, LONG_TIMEOUT_S) if body is None else self._post(route, body, form, LONG_TIMEOUT_S)

    def _get[A](self, name: str, form: type[A], timeout_s: float = ANSWER_TIMEOUT_S) -> A:
        return self.retry_on_restart(lambda: self._call("GET", name, None, form, timeout_s))

    def _post[A](self, name: str, body: dict[str, Any], form: type[A], timeout_s: float = ANSWER_TIMEOUT_S) -> A:
        return self._call("POST", name, json.dumps(body).encode(), form, timeout_s)

    def _call[A](self, method: str, name: str, body: bytes | None, form: type[A], timeout_s: float) -> A:
        with self._connection(timeout_s) as connection:
            response = self._send_request(connection, method, name, body)
            answer = self._read_body(response)
        try:
            return msgspec.json.decode(answer, type=form)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            text = f"the program on port {self.runtime.port} is not a peer of this user: {error}"
            raise NoAnswerError(text) from None

    @contextlib.contextmanager
    def _connection(self, timeout_s: float) -> Iterator[http_client.HTTPConnection]:
        connection = http_client.HTTPConnection("127.0.0.1", self.runtime.port, timeout=timeout_s)
        try:
            yield connection
        except TimeoutError:
            hint = f"it may be very busy; if this persists, end process {self.runtime.pid}"
            raise SilentPeerError(f"the peer does not answer within {timeout_s:g} s", hint) from None
        except (OSError, http_client.HTTPException) as error:
            raise NoAnswerError("the peer no longer responds", str(error)) from None
        finally:
            connection.close()

    def _send_request(
        self, connection: http_client.HTTPConnection, method: str, name: str, body: bytes | None
    ) -> http_client.HTTPResponse:
        headers = {"Authorization": f"Bearer {self.runtime.token}", "Connection": "close"}
        if name not in _FROZEN_ROUTES:
            self.check_protocol()
            headers[runtime_file.PROTOCOL_HEADER] = str(PROTOCOL)
        if body is not None:
            headers["Content-Type"] = "application/json"
        connection.request(method, f"/v1/{name}", body, headers)
        return connection.getresponse()

    @staticmethod
    def _read_body(response: http_client.HTTPResponse) -> bytes:
        """The response body; empty for a stream. Raises PeerError for an error response."""
        if response.status == 200 and response.getheader("content-type", "").startswith("text/event-stream"):
            return b""
        answer = response.read(ANSWER_BYTES_MAX)
        if response.status == 200:
            return answer
        try:
            error = json.loads(answer)["error"]
            message, hint = str(error["message"]), str(error["hint"])
        except ValueError, LookupError, TypeError:
            text = f"the program on that port is not a peer of this user: it answers {response.status}"
            raise NoAnswerError(text) from None
        if response.status == 401:
            raise NoAnswerError(message, hint)
        if response.status == 404:
            raise OtherVersionError(message, "meshwit was updated since the peer started: restart the peer")
        raise PeerError(message, hint)


class RunningPeer(msgspec.Struct, frozen=True):
    """A peer that answers, and the state of its mesh."""

    client: ControlClient
    mesh: MeshView


class UnusablePeer(msgspec.Struct, frozen=True):
    """A peer whose process runs, but that does not answer or has another protocol."""

    client: ControlClient
    error: SilentPeerError | OtherVersionError


def first_alive() -> ControlClient | None:
    """The first peer of this user and device whose process runs; it is not asked whether it answers.

    Raises:
        OtherVersionError: all that run have another protocol.
    """
    clients = [ControlClient(*found) for found in runtime_file.list_running()]
    client = min(clients, key=lambda each: each.runtime.protocol != PROTOCOL, default=None)
    if client is not None:
        client.check_protocol()
    share_cache(client)
    return client


def first_peer() -> ControlClient | None:
    """The first peer of this user and device that answers; None if there is none.

    Raises:
        OtherVersionError: there is only one with another protocol. Working alone would hide that.
    """
    running, unusable = find_all()
    if not running:
        for each in unusable:
            each.client.check_protocol()
    client = running[0].client if running else None
    share_cache(client)
    return client


def share_cache(client: ControlClient | None) -> None:
    """Make this process store and find blobs where the peer of its jobs does."""
    SYSTEM.use_peer_cache(os.fsdecode(client.runtime.cache) if client else "")


def find_all(home: Path | None = None) -> tuple[list[RunningPeer], list[UnusablePeer]]:
    """All running peers of a home folder. Files left behind by killed peers are ignored."""
    running, unusable = [], []
    for folder, runtime in runtime_file.list_running(home):
        client = ControlClient(folder, runtime)
        try:
            running.append(RunningPeer(client, client.mesh()))
        except (SilentPeerError, OtherVersionError) as error:
            unusable.append(UnusablePeer(client, error))
        except PeerError:
            continue
    return running, unusable
