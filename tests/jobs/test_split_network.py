"""A detached job whose runs post to a server: its devices lose each other, or return with older records."""

import socketserver
import threading
from collections import Counter

import pytest

from tests.jobs.laptop_mesh import LaptopMesh
from tests.mesh.devices import PATIENCE_S, devices, wait_for
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, open_own_mesh, permanent_folder, separate_temporary_folder

pytestmark = pytest.mark.long
ITEMS = 40
RUNNING = 2
"""Each of the two devices has one slot."""


class CountingServer(socketserver.ThreadingTCPServer):
    """Counts the requests for each path, and answers only as many as the test has allowed."""

    daemon_threads = True

    def __init__(self, host):
        with host.entered():
            super().__init__((host.address, 0), socketserver.BaseRequestHandler)
        self.posts, self._answers = Counter(), threading.Semaphore(0)

    def allow(self, count):
        self._answers.release(count)

    def finish_request(self, request, client_address):
        with request.makefile() as lines:
            self.posts.update(lines.readline().split()[1:2])
            while lines.readline().strip():
                pass
        if self._answers.acquire(timeout=4 * PATIENCE_S):
            request.sendall(b"HTTP/1.0 200 OK\r\n\r\n")

    def handle_error(self, request, client_address):
        """The runs of a device that is switched off hang up."""


@pytest.fixture
def posting():
    """The lab, two devices, a shell, the server, and a job that has posted some items and may lose its laptop."""
    require_netlab()
    with permanent_folder() as base, devices(3, base) as (lab, made), CountingServer(made[2].host) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        (base / "work").mkdir()
        made[1].hidden = base / "work"
        for device in made[:2]:
            separate_temporary_folder(device)
        open_own_mesh(made[:2], "--slots", "1")
        mesh = LaptopMesh(made[:2], lambda name: Shell(base / "work" / name, made[0]))
        shell, url = mesh.shell(), "http://{}:{}".format(*server.server_address)
        server.allow(6)
        submitted = shell(f"each --detach 'curl -sf -X POST {url}/{{}} && echo > {{}}.sent' ::: $(seq {ITEMS})")
        assert "may be switched off" in submitted.stderr
        view = mesh.wait(job := submitted.stdout.strip(), lambda view: view["done"] >= 6)
        assert not view["failed"], shell(f"meshwit items {job}; meshwit logs {job}; meshwit explain {job}", None).stdout
        try:
            yield lab, mesh, shell, server, job
        finally:
            server.allow(10 * ITEMS)
            server.shutdown()


def test_only_one_side_of_a_split_posts(posting):
    lab, mesh, shell, server, job = posting
    lab.separate(mesh.laptop.host.index, mesh.box.host.index)
    server.allow(10 * ITEMS)
    mesh.wait_for_state(job, "completed", mesh.box)
    assert mesh.wait_for_state(job, "paused")["awaited"] == ["d1"]
    assert "waits for d1" in shell(f"meshwit status {job}").stdout and "waits for d1" in shell("meshwit jobs").stdout
    lab.join()
    mesh.wait_for_delivery(job)
    assert len(server.posts) == len(list(shell.folder.glob("*.sent"))) == ITEMS
    assert server.posts.total() <= ITEMS + RUNNING, server.posts


def test_a_device_with_older_records_waits_for_the_one_with_the_latest(posting):
    _, mesh, shell, server, job = posting
    mesh.switch_off(mesh.box)
    server.allow(20)
    mesh.wait(job, lambda view: view["done"] >= 20)
    mesh.switch_off()
    server.allow(10 * ITEMS)
    before = server.posts.total()
    mesh.box.up("--slots", "1")
    wait_for(lambda: "it waits for d0, or for you" in mesh.box.read_log(), "the notice", mesh.box)
    assert (mesh.box.job(job)["state"], mesh.box.job(job)["awaited"]) == ("interrupted", ["d0"])
    assert server.posts.total() == before
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert len(server.posts) == len(list(shell.folder.glob("*.sent"))) == ITEMS
    assert server.posts.total() <= ITEMS + RUNNING, server.posts
