"""Every route of a real peer, with every kind of credential, against the manual's table of rights."""

import asyncio
import contextlib
import copy
import re
from http.client import HTTPConnection
from pathlib import Path

import pytest
from starlette.routing import WebSocketRoute

from meshwit.peer.control.json_routes import get_route
from meshwit.peer.control.shared_page import SharedPage
from tests.patience import PATIENCE_S
from tests.peer.mesh.small_peers import founded
from tests.peer.people.links import client_of, outcome_of, share, start
from tests.peer.people.studio import OPTIONS

pytestmark = pytest.mark.processes

MANUAL = Path(__file__).parents[3] / "docs/reference/links.md"
LEVELS = {"view": "look", "submit": "steer", "all": "all"}
HANDSHAKE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
}
UNUSABLE = b"no JSON"
"""A request with this body passes or fails the check of its rights, but never has an effect."""


def read_manual() -> dict[str, dict[str, str]]:
    """The manual's `yes`, `own` or `no` for each level, by the path of each route."""
    section = MANUAL.read_text("utf-8").partition("## Rights")[2].partition("\n## ")[0]
    head, _, *rows = (line.strip("|").split("|") for line in section.splitlines() if line.startswith("|"))
    rights = {}
    for _, plain, of_job, *cells in rows:
        for prefix, names in (("/v1/", plain), ("/v1/jobs/ID/", of_job)):
            for name in re.findall(r"`(.+?)`", names):
                path = re.sub(r"\b(ID|HASH)\b", "*", prefix + name)
                assert path not in rights, f"{path} is listed twice"
                rights[path] = {level.strip(" `"): cell.strip() for level, cell in zip(head[3:], cells, strict=True)}
    return rights


def generalize(route, job: str = "*", other: str = "*") -> str:
    return re.sub(r"{\w+}", other, route.path.replace("{job}", job))


def describe_request(route, job: str):
    """Method, path, body and headers."""
    path = generalize(route, job, "0")
    if isinstance(route, WebSocketRoute):
        return "GET", path, None, HANDSHAKE
    [method] = route.methods - {"HEAD"}
    return method, path, None if method == "GET" else UNUSABLE, {}


def status_for_visitor(visitor, route, job: str) -> int:
    method, path, body, headers = describe_request(route, job)
    with visitor.open(method, path, body, **headers) as answer:
        return answer.status


def status_on_loopback(port: int, token: str, route, job: str) -> int:
    method, path, body, headers = describe_request(route, job)
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}", **headers}
        connection.request(method, path, body, headers)
        with connection.getresponse() as answer:
            return answer.status


def note_applications(monkeypatch) -> list:
    """Collects the application of each peer that starts, which holds its route table."""
    applications, start_page = [], SharedPage.start
    monkeypatch.setattr(SharedPage, "start", lambda page, app: applications.append(app) or start_page(page, app))
    return applications


def test_attack_each_route_with_each_credential(in_lab, monkeypatch):
    applications, manual = note_applications(monkeypatch), read_manual()

    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS)
        runtime = (await client_of(den)).runtime
        visitors = {level: await share(den, level, may) for level, may in LEVELS.items()}
        own, other = [await start(visitors[level], "Int:n = 1;") for level in ("submit", "all")]
        await asyncio.gather(outcome_of(den, own), outcome_of(den, other))
        routes = [route for route in applications[0].routes if not route.path.startswith("/page/")]
        assert {generalize(route) for route in routes} == manual.keys()

        def judge(visitor, route) -> str:
            allowed = [status_for_visitor(visitor, route, job) != 403 for job in (own, other)]
            return "yes" if all(allowed) else "own" if allowed == [True, False] else "no" if not any(allowed) else "?"

        def check(route) -> None:
            expected = manual[generalize(route)]
            if "{job}" not in route.path:  # the answers of these routes leave out the other jobs
                expected = {level: right.replace("own", "yes") for level, right in expected.items()}
            assert {level: judge(visitor, route) for level, visitor in visitors.items()} == expected, route.path
            assert status_on_loopback(runtime.port, runtime.token, route, own) not in (401, 403), route.path
            stranger = copy.copy(visitors["all"])
            for stranger.key in ("", "all-" + "0" * 32, runtime.token):
                assert status_for_visitor(stranger, route, own) == 401, route.path
            for key in ("", *(visitor.key for visitor in visitors.values())):
                assert status_on_loopback(runtime.port, key, route, own) == 401, route.path

        for route in routes:
            await asyncio.to_thread(check, route)

    in_lab(test)


def test_a_route_without_a_grant_is_the_owners(in_lab, monkeypatch):
    applications = note_applications(monkeypatch)

    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS)
        runtime, route = (await client_of(den)).runtime, get_route("new", dict, dict)
        applications[0].routes.append(route)
        for level, may in LEVELS.items():
            assert await asyncio.to_thread(status_for_visitor, await share(den, level, may), route, "") == 403
        assert await asyncio.to_thread(status_on_loopback, runtime.port, runtime.token, route, "") == 200

    in_lab(test)
