"""Links to the page for other people: what each allows, over TLS, and how it is taken back."""

import hashlib

import pytest

from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.control.server import ControlLimits
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.peer.control.visitors import Visitor

pytestmark = pytest.mark.also_in("lowest")

LIMITS = ControlLimits(close_timeout_s=1, shared_host="127.0.0.1")
FORBIDDEN = ("share", "unshare", "page", "down", "leave", "mine", "invite", "approve")


@pytest.fixture
def served(tmp_path):
    jobs = FakeJobs(tmp_path / "blobs")
    jobs.known = [JobView(id="old", name="old.wit", state="running")]
    with ServedJobs(tmp_path, jobs, LIMITS) as found:
        yield found


def test_share_link_survives_restart(served, tmp_path):
    link = served.client.share_page("Ann", "look")
    ann = Visitor(link)
    assert ann("GET", "/page/")[0] == 200
    assert ann("POST", "/page/token", {"code": ann.key}) == (200, ann.key)
    assert ann("GET", "/v1/jobs")[1][0]["id"] == "old"
    assert hashlib.sha256(ann.certificate).hexdigest().upper() == link.fingerprint.replace(":", "")

    served.stop()
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs"), LIMITS):
        before = ann.certificate
        assert ann("GET", "/v1/mesh")[0] == 200
        assert ann.certificate == before


def test_attack_exceeding_link_rights(served):
    """Who may look steers nothing, who may steer only own jobs; nobody but the owner gives access or stops a peer."""
    client = served.client
    ann, bob, cleo = (
        Visitor(client.share_page(name, may)) for name, may in (("Ann", "look"), ("Bob", "steer"), ("Cleo", "all"))
    )
    job = {"text": "Job:Main() { }"}
    assert ann("POST", "/v1/start", job)[0] == 403
    assert ann("POST", "/v1/jobs/old/cancel", {})[0] == 403
    assert ann("POST", "/v1/invite", {})[0] == 403

    assert bob("POST", "/v1/jobs/old/cancel", {})[0] == 403
    assert bob("POST", "/v1/invite", {})[0] == 403
    status, started = bob("POST", "/v1/start", job | {"folder": "/", "files": True})
    assert status == 200
    assert (served.jobs.typed_jobs[-1].folder, served.jobs.typed_jobs[-1].files) == ("", False)
    assert bob("POST", f"/v1/jobs/{started}/cancel", {})[0] != 403
    assert ann("POST", f"/v1/jobs/{started}/cancel", {})[0] == 403
    assert [(each.name, each.jobs) for each in client.page_shares()] == [("Ann", 0), ("Bob", 1), ("Cleo", 0)]

    assert cleo("POST", "/v1/jobs/old/cancel", {})[0] != 403
    for visitor in (ann, bob, cleo):
        assert {visitor("POST", f"/v1/{path}", {"name": "x"})[0] for path in FORBIDDEN} == {403}
        assert visitor("POST", "/v1/jobs/old/on-end", {"tell": "touch x"})[0] == 403
        assert visitor("POST", f"/v1/jobs/{started}/surroundings", {"variables": {"PATH": "/x"}})[0] == 403
        assert visitor("GET", "/v1/shares")[0] == 403


@pytest.mark.parametrize(("may", "shown"), [("look", ("", "")), ("all", ("solve --key 1", "/data"))])
def test_view_link_gets_no_command_or_folder(served, may, shown):
    served.jobs.known = [JobView(id="old", command="solve --key 1", folder="/data")]
    _, [view] = Visitor(served.client.share_page("Ann", may))("POST", "/v1/find", {"like": "old"})
    assert (view["command"], view["folder"]) == shown


def test_attack_revoked_link(served):
    client = served.client
    ann, bob = Visitor(client.share_page("Ann", "all")), Visitor(client.share_page("Bob", "look"))
    client.unshare_page("Ann")
    assert ann("GET", "/v1/mesh")[0] == 401
    assert ann("POST", "/page/token", {"code": ann.key})[0] == 409
    assert bob("GET", "/v1/mesh")[0] == 200
    again = Visitor(client.share_page("Bob", "look"))
    assert (bob("GET", "/v1/mesh")[0], again("GET", "/v1/mesh")[0]) == (401, 200)
    with pytest.raises(PeerError, match='not shared with "Ann"'):
        client.unshare_page("Ann")
    client.unshare_page("Bob")
    with pytest.raises(ConnectionRefusedError):
        again("GET", "/page/")


def test_attack_other_sites_and_the_owners_token_get_nothing(served):
    """The token of the owner's programs is good on this device only."""
    ann = Visitor(served.client.share_page("Ann", "all"))
    assert ann("GET", "/page/", Sec_Fetch_Site="cross-site")[0] == 200, "a link in a message"
    assert ann("GET", "/v1/mesh", Sec_Fetch_Site="cross-site")[0] == 403
    assert ann("GET", "/v1/mesh", Origin="https://evil.example")[0] == 403
    assert ann("GET", "/v1/mesh", Authorization=f"Bearer {served.client.runtime.token}")[0] == 401
    assert ann("GET", "/v1/mesh", Authorization="Bearer all-" + "0" * 32)[0] == 401


def test_a_name_is_needed(served):
    with pytest.raises(PeerError, match="needs a name"):
        served.client.share_page(" ", "look")
