"""Serves the control API over HTTP: on loopback, in the event loop of the peer, only for programs that have the token.

Starlette does the routing, `http_server` the HTTP. `request_guard` decides which requests pass.
"""

import asyncio
import logging
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.routing import BaseRoute, WebSocketRoute

from meshwit.model.job_variables import CallerEnvironment
from meshwit.peer.control import runtime_file
from meshwit.peer.control.access import Access
from meshwit.peer.control.api import InviteKind, JobsApi, PeerApi
from meshwit.peer.control.browser.grants import EVERY_LINK, MANAGING, OBSERVING, SUBMITTING, Grant, find_visitor
from meshwit.peer.control.browser.link_jobs import PLANNING_SCRIPT, STARTING_SCRIPT
from meshwit.peer.control.browser.link_views import SHOWING_JOBS, SHOWING_MESH, list_hidden_events
from meshwit.peer.control.browser.result_archive import archive_routes
from meshwit.peer.control.browser.saved_sessions import RememberedBrowsers
from meshwit.peer.control.browser.upload_copies import UploadCopies
from meshwit.peer.control.browser.written_files import written_routes
from meshwit.peer.control.dashboard_routes import file_route, page_routes
from meshwit.peer.control.event_stream import QUERIES, EventStream
from meshwit.peer.control.http_server import ControlLimits as ControlLimits
from meshwit.peer.control.http_server import HttpServer, HttpSettings
from meshwit.peer.control.job_control import (
    cancel_job,
    check_script,
    list_controllers,
    pause_job,
    plan_job,
    resume_job,
)
from meshwit.peer.control.job_notifications import JobNotifier
from meshwit.peer.control.job_outbox import job_events
from meshwit.peer.control.job_results import job_results, job_script, job_timeline
from meshwit.peer.control.job_socket import JobSocket
from meshwit.peer.control.job_views import TypedJob, TypedScript
from meshwit.peer.control.json_routes import NoRoute, get_route, job_get_route, job_route, no_route, post_route
from meshwit.peer.control.metrics import ReadUsage, metrics_route
from meshwit.peer.control.openapi import DescribedRoute, description_route
from meshwit.peer.control.request_guard import Guard, Scope
from meshwit.peer.control.shared_page import SharedPage
from meshwit.peer.control.views import RoleName
from meshwit.peer.protocol.timeline import TimelineWindow
from meshwit.system import SYSTEM
from meshwit.system.mounting.mount_tables import identify_root
from meshwit.version import PROTOCOL

_log = logging.getLogger(__name__)

REST_MAX_S: Final = 366 * 86_400.0
HOURS_MAX: Final = 24 * 365


class _Name(msgspec.Struct):
    name: str


class _Invite(msgspec.Struct):
    kind: InviteKind = "code"
    hours: float = 24.0
    mine: bool = False
    role: RoleName | None = None


class _Approve(msgspec.Struct):
    name: str
    mine: bool = False
    role: RoleName | None = None


class _Rate(msgspec.Struct):
    activity: str
    refresh: bool = True


class _Need(msgspec.Struct):
    activities: list[str]


class _Find(msgspec.Struct):
    like: str


class _Explain(msgspec.Struct):
    job: str
    item: int | None = None


class _Resume(msgspec.Struct):
    again: bool | None = None
    items: set[int] | None = None


class _OnEnd(msgspec.Struct):
    tell: str
    folder: str = ""


class _Rest(msgspec.Struct, frozen=True):
    seconds: float


class _Limit(msgspec.Struct, frozen=True):
    slots: int


class _Mine(msgspec.Struct):
    name: str = ""
    end: bool = False


class _Nothing(msgspec.Struct):
    pass


class ControlServer:
    """Serves one peer, and writes the address into its profile folder.

    Args:
        api: the peer.
        folder: the profile folder, in which `control.json` is written.
        limits: limits for clients.
        jobs: the jobs of the peer; None if it offers none.
        for_command: see `RuntimeFile`.
        routes: further routes to serve.
        usage: supplies the usage in the metrics.
    """

    def __init__(
        self,
        api: PeerApi,
        folder: Path,
        limits: ControlLimits | None = None,
        jobs: JobsApi | None = None,
        *,
        for_command: bool = False,
        routes: Sequence[BaseRoute] = (),
        usage: ReadUsage | None = None,
    ) -> None:
        self._usage = usage
        self._routes = routes
        self._for_command = for_command
        self.api = api
        self.jobs = jobs
        self.folder = folder
        self.limits = limits or ControlLimits()
        self.port = 0
        self._server: HttpServer | None = None
        self._bookmarked: HttpServer | None = None
        self._shared: SharedPage | None = None
        self._content: runtime_file.RuntimeFile | None = None
        self._streams: list[EventStream] = []
        self.ends: JobNotifier | None = None

    @property
    def shared_page(self) -> SharedPage:
        """Available after `start`."""
        assert self._shared is not None
        return self._shared

    async def start(self) -> int:
        """Listen on 127.0.0.1, write `control.json`, and return the port."""
        # asyncio turns off Nagle's algorithm only for sockets that name their protocol.
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            SYSTEM.prepare_listener(listener)
            listener.bind(("127.0.0.1", 0))
            port: int = listener.getsockname()[1]
            self.port = port
            content = runtime_file.RuntimeFile(
                port=port,
                token=runtime_file.new_token(),
                pid=os.getpid(),
                for_command=self._for_command,
                cache=os.fsencode(SYSTEM.cache_folder().absolute()),
                root=identify_root(),
                protocol=PROTOCOL,
            )
            access = Access(content.token)
            self._shared = SharedPage(self.folder, access, self.limits)
            application = self._application(access, self._shared)
            self._server = await self._serve(listener, application, access)
            access.remembered = RememberedBrowsers(self.folder)
            if access.remembered.port not in (0, port):
                await self._serve_bookmarks(application, access, access.remembered)
            access.remembered.port = access.remembered.port or port
            await self._shared.start(application)
        except BaseException:
            listener.close()
            raise
        self._content = content
        runtime_file.write(self.folder, content)
        if self.ends is not None:
            self.ends.start()
        return port

    async def _serve(self, listener: socket.socket, application: Starlette, access: Access) -> HttpServer:
        limits, port = self.limits, listener.getsockname()[1]
        guard = Guard(
            application, port, access.admits, limits.body_bytes_max, limits.body_timeout_s, lambda: access.fronts
        )
        server = HttpServer(HttpSettings(guard, limits))
        await server.open(listener)
        return server

    async def _serve_bookmarks(self, application: Starlette, access: Access, remembered: RememberedBrowsers) -> None:
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            SYSTEM.prepare_listener(listener)
            listener.bind(("127.0.0.1", remembered.port))
            self._bookmarked = await self._serve(listener, application, access)
        except OSError, OverflowError:
            listener.close()
            remembered.forget()  # the program on that port may have received the tokens

    async def close(self) -> None:
        """Remove `control.json`, let running requests end, then close all connections."""
        if self._content is not None:
            runtime_file.remove(self.folder, self._content)
            self._content = None
        if self.ends is not None:
            await self.ends.close()
        server, self._server = self._server, None
        if server is not None:
            for stream in self._streams:
                stream.end_all()
            if self._shared is not None:
                await self._shared.close()
            await asyncio.gather(*(each.close() for each in (server, self._bookmarked) if each))

    def _cut_connection(self, scope: Scope) -> None:
        for server in (self._server, self._bookmarked, self._shared):
            if server is not None:
                server.cut(scope["client"])

    def _events(
        self,
        path: str,
        action: Callable[..., Any],
        subscribe: Callable[[Request, int | None], Awaitable[AsyncIterator[Any]]],
        grant: Grant,
        queries: dict[str, str] = QUERIES,
    ) -> DescribedRoute:
        limits = self.limits
        stream = EventStream(subscribe, limits.queue_max, limits.beat_s, limits.send_timeout_s, self._cut_connection)
        self._streams.append(stream)
        return DescribedRoute(f"/v1/{path}", _StreamEndpoint(stream), "GET", None, action, queries, grant=grant)

    def _application(self, access: Access, shared: SharedPage) -> Starlette:
        api = self.api

        async def mesh_events(request: Request, after: int | None) -> AsyncIterator[Any]:
            return api.subscribe(after)

        routes: list[BaseRoute] = [
            get_route("mesh", PeerApi.mesh, lambda: api.mesh(), SHOWING_MESH),
            get_route("peers", PeerApi.peers, lambda: api.peers(), EVERY_LINK),
            get_route("doctor", PeerApi.doctor, lambda: api.doctor(), OBSERVING),
            post_route(
                "invite",
                _Invite,
                PeerApi.invite,
                lambda asked: api.invite(
                    asked.kind, min(max(asked.hours, 0.0), HOURS_MAX), asked.mine, role=asked.role
                ),
            ),
            post_route(
                "approve", _Approve, PeerApi.approve, lambda asked: api.approve(asked.name, asked.mine, role=asked.role)
            ),
            post_route("mine", _Mine, PeerApi.mine, lambda asked: api.mine(asked.name, asked.end)),
            post_route("expel", _Name, PeerApi.expel, lambda asked: api.expel(asked.name), MANAGING),
            post_route("forget", _Name, PeerApi.forget, lambda asked: api.forget(asked.name), MANAGING),
            post_route("leave", _Nothing, PeerApi.leave, lambda asked: api.leave()),
            post_route("down", _Nothing, PeerApi.down, lambda asked: api.down()),
            post_route(
                "rest", _Rest, PeerApi.rest, lambda asked: api.rest(min(max(asked.seconds, 0.0), REST_MAX_S)), MANAGING
            ),
            post_route("limit", _Limit, PeerApi.limit, lambda asked: api.limit(asked.slots), MANAGING),
            post_route("bench", _Nothing, PeerApi.bench, lambda asked: api.bench(), MANAGING),
            post_route("rate", _Rate, PeerApi.rate, lambda asked: api.rate(asked.activity, asked.refresh), MANAGING),
            post_route("need", _Need, PeerApi.need, lambda asked: api.need(asked.activities), MANAGING),
            self._events("events", PeerApi.subscribe, mesh_events, OBSERVING),
        ]
        routes += [metrics_route(api, self.jobs, self._usage), *page_routes(access, shared), *self._routes]
        jobs = self.jobs
        if jobs is not None:
            ends = self.ends = JobNotifier(jobs, self.folder)
            copies = UploadCopies(jobs, self.folder)

            async def set_environment(job: str, asked: CallerEnvironment) -> None:
                jobs.set_environment(job, asked)

            async def resume(job: str, asked: _Resume) -> str:
                resumed = await resume_job(jobs, job, asked.again, asked.items)
                ends.resumed(resumed)
                return resumed

            routes += [
                get_route("jobs", JobsApi.jobs, lambda: jobs.jobs(), SHOWING_JOBS),
                post_route("find", _Find, JobsApi.jobs, lambda asked: jobs.jobs(asked.like), SHOWING_JOBS),
                post_route(
                    "explain", _Explain, JobsApi.explain, lambda asked: jobs.explain(asked.job, asked.item), OBSERVING
                ),
                self._events(
                    "jobs/{job}/events",
                    job_events,
                    lambda request, after: job_events(
                        jobs,
                        request.path_params["job"],
                        after,
                        request.query_params.get("search", ""),
                        self.limits.waiting_bytes_max,
                        list_hidden_events(find_visitor(request.scope)),
                    ),
                    EVERY_LINK,
                    {**QUERIES, "search": "string"},
                ),
                job_get_route("script", job_script, lambda job: job_script(jobs, job), EVERY_LINK),
                job_get_route("results", job_results, lambda job: job_results(jobs, job), EVERY_LINK),
                job_route(
                    "timeline",
                    TimelineWindow,
                    job_timeline,
                    lambda job, asked: job_timeline(jobs, job, asked),
                    EVERY_LINK,
                ),
                get_route("controllers", list_controllers, lambda: list_controllers(jobs), OBSERVING),
                post_route("check", TypedScript, check_script, lambda asked: check_script(jobs, asked), EVERY_LINK),
                post_route("plan", TypedJob, plan_job, lambda asked: plan_job(jobs, asked), PLANNING_SCRIPT),
                post_route("start", TypedJob, UploadCopies.start_job, copies.start_job, STARTING_SCRIPT),
                job_get_route("inputs", UploadCopies.describe_inputs, copies.describe_inputs, SUBMITTING),
                *written_routes(copies, access),
                file_route(jobs),
                *archive_routes(jobs, access),
                job_route("pause", _Nothing, pause_job, lambda job, asked: pause_job(jobs, job), SUBMITTING),
                job_route("surroundings", CallerEnvironment, JobsApi.set_environment, set_environment),
                job_route("resume", _Resume, resume_job, resume, SUBMITTING),
                job_route(
                    "on-end", _OnEnd, JobNotifier.add, lambda job, asked: ends.add(job, asked.tell, asked.folder)
                ),
                job_route("cancel", _Nothing, cancel_job, lambda job, asked: cancel_job(jobs, job), SUBMITTING),
                WebSocketRoute("/v1/jobs/run", JobSocket(jobs, self.limits, self._cut_connection, ends.add)),
            ]
        routes.append(description_route(each for each in routes if isinstance(each, DescribedRoute)))
        application = Starlette(routes=routes, exception_handlers={HTTPException: no_route})
        application.router.redirect_slashes = False
        application.router.default = NoRoute(application.router.default)
        return application


# --- requests ----------------------------------------------------------------------------------------------------


class _StreamEndpoint:
    """An object, because a route uses an object as the ASGI application itself but wraps a function."""

    def __init__(self, stream: EventStream) -> None:
        self.stream = stream

    async def __call__(self, scope: Scope, receive: Any, send: Any) -> None:
        await self.stream(scope, receive, send)
