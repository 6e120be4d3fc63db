"""Ways of a page into the control API: a code that works once, a token, tickets for single addresses."""

import json
from http.client import HTTPConnection

import pytest

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control.access import CODE_S, PAGES_MAX, Access
from meshwit.peer.control.api import PeerError
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.patience import PATIENCE_S


class Clock:
    """Time that the test sets."""

    now = 1000.0

    def __call__(self) -> float:
        return self.now


def make_scope(path: str, query: str = "", token: str = "", method: str = "GET") -> dict[str, object]:
    headers = [(b"authorization", f"Bearer {token}".encode())] if token else []
    return {
        "type": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": headers,
    }


def test_a_code_gives_one_token_within_a_minute():
    clock = Clock()
    access = Access("owner", clock)
    code, late = access.new_code(), access.new_code()
    token = access.exchange(code)

    assert access.admits(make_scope("/v1/mesh", token=token)) and access.admits(make_scope("/v1/mesh", token="owner"))
    assert access.exchange(code) == "" and access.exchange("") == ""
    clock.now += CODE_S + 1
    assert access.exchange(late) == ""
    assert not access.admits(make_scope("/v1/mesh", token=""))


def test_new_pages_evict_old_ones_but_not_owner():
    access = Access("owner")
    first, *_, last = [access.exchange(access.new_code()) for _ in range(PAGES_MAX + 1)]

    assert [access.admits(make_scope("/v1/mesh", token=each)) for each in (first, last, "owner")] == [False, True, True]


def test_ticket_reads_one_url():
    access = Access("owner")
    path, _, query = access.add_ticket("/v1/files/ab?size=3").partition("?")

    assert access.admits(make_scope(path, query))
    assert not access.admits(make_scope(path, query, method="POST"))
    assert not access.admits(make_scope("/v1/files/ac", query))
    assert not access.admits(make_scope(path, query.replace("size=3", "size=4")))
    assert not access.admits(make_scope(path, query + "0"))
    assert not access.admits(make_scope(path, "&ticket="))


# --- over HTTP ---------------------------------------------------------------------------------------------------


@pytest.fixture
def client(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")) as served:
        yield served.client


def request(client: ControlClient, method: str, path: str, body: object = None, **headers: str):
    """Status, headers and text of the answer to a request without the owner's token."""
    connection = HTTPConnection("127.0.0.1", client.runtime.port, timeout=PATIENCE_S)
    given = {"Content-Type": "application/json"} | {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, None if body is None else json.dumps(body), given)
    answer = connection.getresponse()
    text = answer.read().decode(errors="replace")
    connection.close()
    return answer.status, dict(answer.getheaders()), text


def test_attack_cross_origin_page(client):
    """The page's own files are for everybody on this device; all else needs the code that the owner's command shows."""
    status, headers, text = request(client, "GET", "/page/")
    assert status == 200 and "<script" in text
    assert "script-src 'self'" in headers["content-security-policy"]
    assert "set-cookie" not in headers

    code = client.dashboard_url().partition("#code=")[2]
    for other in ({"Host": "evil.example"}, {"Origin": "http://evil.example"}, {"Sec_Fetch_Site": "cross-site"}):
        assert request(client, "GET", "/page/", **other)[0] == 403
        assert request(client, "POST", "/page/token", {"code": code}, **other)[0] == 403
    for path in (
        "/v1/mesh",
        "/v1/jobs",
        "/page/../v1/mesh",
        "/page/%2e%2e/v1/mesh",
        "/page/nothing.js",
        "/page/..%2fcodec.py",
    ):
        assert request(client, "GET", path)[0] in (401, 404), path
    assert request(client, "POST", "/v1/page", {})[0] == 401
    assert request(client, "POST", "/page/token", {"code": "0" * 32})[0] == 409

    status, _, token = request(client, "POST", "/page/token", {"code": code})
    assert status == 200
    status, _, text = request(client, "POST", "/page/token", {"code": code})
    assert status == 409 and "meshwit dashboard" in text
    assert request(client, "GET", "/v1/mesh", Authorization=f"Bearer {json.loads(token)}")[0] == 200


def test_configured_proxy_is_allowed(client):
    """The proxy passes the host and the origin of the browser on."""
    hub = {"Host": "hub.example", "Origin": "https://hub.example"}
    assert request(client, "GET", "/page/", **hub)[0] == 403
    address = client.dashboard_url("https://hub.example/user/ann/proxy/1/")
    place, _, code = address.partition("#code=")
    assert place == "https://hub.example/user/ann/proxy/1/page/"
    assert request(client, "GET", "/page/", **hub)[0] == 200
    status, _, token = request(client, "POST", "/page/token", {"code": code}, **hub)
    assert status == 200
    given = {"Authorization": f"Bearer {json.loads(token)}"}
    assert request(client, "GET", "/v1/mesh", **hub, **given)[0] == 200
    assert request(client, "GET", "/v1/mesh", **{**hub, "Origin": "https://evil.example"}, **given)[0] == 403
    assert request(client, "GET", "/v1/mesh", Host="example", **given)[0] == 403
    with pytest.raises(PeerError, match="not a proxy"):
        client.dashboard_url("hub.example")
