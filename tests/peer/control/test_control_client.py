"""The client and the server of the control API, talking to each other."""

import asyncio
import json
import os
import stat
import subprocess
import sys
import threading

import msgspec
import pytest

from meshwit.client.connection.control_client import ControlClient, NoAnswerError, find_all
from meshwit.client.connection.event_reader import MESH_EVENTS, WAITING_BYTES_MAX, EventReader
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import MeshEvent, MeshView, PeerError
from meshwit.peer.control.event_stream import as_text
from meshwit.peer.control.runtime_file import REPORT_AFTER_S, RuntimeFile
from meshwit.peer.control.server import ControlServer
from meshwit.system.home import default_folder
from meshwit.version import PROTOCOL
from tests.fake_peer import DEN, OTTER, OTTO, FakePeer, ServedPeer


def test_queries_round_trip(tmp_path):
    with ServedPeer(tmp_path) as served:
        client = served.client

        assert client.mesh() == served.peer.mesh()
        assert client.peers() == [DEN, OTTER, OTTO]
        assert client.doctor() == served.peer.findings


def test_commands_reach_peer(tmp_path):
    with ServedPeer(tmp_path) as served:
        client = served.client

        assert client.invite().text == "41-otter-violin"
        assert client.invite("token", 2).expires_in_s == 7200
        assert client.approve("den") == "den is admitted"
        assert client.expel("otter") == "otter is expelled"
        assert client.forget("otto") == "otto is forgotten"
        client.down()

        assert served.peer.asked == [
            "invite code 24",
            "invite token 2",
            "approve den",
            "expel otter",
            "forget otto",
            "down",
        ]


def test_peer_error_carries_hint(tmp_path):
    with ServedPeer(tmp_path) as served, pytest.raises(PeerError) as raised:
        served.client.expel(DEN.id)

    assert (raised.value.message, raised.value.hint) == ("a peer does not expel itself", "leave instead: meshwit leave")


def test_peer_bug_is_reported_and_not_fatal(tmp_path):
    with ServedPeer(tmp_path) as served:
        with pytest.raises(PeerError, match="bug in meshwit: ZeroDivisionError"):
            served.client.bench()

        assert served.client.mesh()


def test_invitation_lifetime_is_bounded(tmp_path):
    with ServedPeer(tmp_path) as served:
        served.client.invite("token", 1e12)
        served.client.invite("token", -1)

    assert served.peer.asked == ["invite token 8760", "invite token 0"]


# --- the file ----------------------------------------------------------------------------------------------------


def test_runtime_file_is_private_and_removed_on_exit(tmp_path):
    with ServedPeer(tmp_path) as served:
        path = served.folder / "control.json"
        content = json.loads(path.read_bytes())
        if sys.platform != "win32":
            assert stat.S_IMODE(path.stat().st_mode) == 0o600

    assert content.keys() - {"root"} == {"port", "token", "pid", "cache", "protocol"}
    assert content["pid"] == os.getpid()
    assert list(served.folder.iterdir()) == []


def test_each_start_has_new_token():
    assert len({runtime_file.new_token() for _ in range(100)}) == 100
    assert len(runtime_file.new_token()) >= 43


def test_a_server_does_not_remove_the_file_of_its_successor(tmp_path):
    async def main() -> None:
        first, second = ControlServer(FakePeer(), tmp_path), ControlServer(FakePeer(), tmp_path)
        await first.start()
        await second.start()
        await first.close()
        found = runtime_file.read(tmp_path)
        assert found is not None and found.port == second.port
        await second.close()

    asyncio.run(main())
    assert runtime_file.read(tmp_path) is None


@pytest.mark.parametrize("content", [b"", b"{", b"[]", b'{"port":0,"token":"x","pid":1}', b'{"port":1}', b"\xff" * 9])
def test_corrupt_runtime_file_is_ignored(tmp_path, content):
    (tmp_path / "control.json").write_bytes(content)

    assert runtime_file.read(tmp_path) is None


def test_default_and_configured_home(tmp_path, monkeypatch):
    monkeypatch.delenv("MESHWIT_HOME", raising=False)
    assert "meshwit" in str(runtime_file.home_folder())

    assert runtime_file.home_folder() == default_folder()

    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    assert runtime_file.home_folder() == default_folder()
    assert runtime_file.home_folder() == tmp_path
    assert runtime_file.home_folder(tmp_path / "x") == tmp_path / "x"


# --- finding -----------------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_lookup_waits_for_starting_peer(tmp_path, caplog):
    folder = tmp_path / "peers" / "1"
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        content = runtime_file.RuntimeFile(7, "token", process.pid)
        starting = msgspec.structs.replace(content, port=0, token="")
        runtime_file.write(folder, starting)
        assert runtime_file.read(folder) is None

        threading.Timer(REPORT_AFTER_S + 0.5, runtime_file.write, (folder, content)).start()
        assert list(runtime_file.list_running(tmp_path)) == [(folder, content)]
        assert caplog.messages == ["waiting for the peer of this device to start"]

        runtime_file.write(folder, starting)
        process.communicate(b"\n")
    assert list(runtime_file.list_running(tmp_path)) == [], "it has ended instead"


@pytest.mark.processes
def test_lookup_skips_stale_files(tmp_path):
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    runtime_file.write(tmp_path / "peers" / "1", RuntimeFile(1, "x", ended.pid))  # killed: its process is gone
    runtime_file.write(
        tmp_path / "peers" / "2", RuntimeFile(1, "x", os.getpid(), protocol=PROTOCOL)
    )  # the pid is another's: refused
    with ServedPeer(tmp_path, profile="3") as served, ServedPeer(tmp_path / "other") as other:
        stolen = RuntimeFile(other.client.runtime.port, "x", os.getpid(), protocol=PROTOCOL)
        runtime_file.write(tmp_path / "peers" / "4", stolen)  # the port is another's by now
        running, silent = find_all(tmp_path)

    assert [one.client.folder for one in running] == [served.folder]
    assert silent == []


def test_no_running_peers(tmp_path):
    assert find_all(tmp_path / "nowhere") == ([], [])


def test_stopped_peer_is_reported(tmp_path):
    with ServedPeer(tmp_path) as served:
        client = served.client

    with pytest.raises(NoAnswerError, match="no longer responds"):
        client.mesh()
    assert client.has_stopped()


def test_unknown_and_missing_fields():
    assert msgspec.json.decode(b'{"name":"x","colour":"blue"}', type=MeshView) == MeshView(name="x")


# --- events ------------------------------------------------------------------------------------------------------

JOINED = MeshEvent(kind="joined", peer=OTTER.id, text="otter\njoined", time=1.5)


def test_events_arrive_as_they_happen(tmp_path):
    with ServedPeer(tmp_path) as served:
        events = served.client.events()
        assert next(events) is None
        served.call(lambda: served.peer.emit(JOINED))
        assert next(events) == JOINED
        served.call(lambda: served.peer.emit(None))
        assert list(events) == []


def test_streams_end_with_the_server(tmp_path):
    with ServedPeer(tmp_path) as served:
        events = served.client.events()
        assert next(events) is None
        served.client.down()
        assert list(events) == []


def test_stream_parses_any_chunking():
    text = b": beat\n\n" + as_text(JOINED) + as_text(MeshEvent(kind="no identifier\n", text="é"))
    for size in range(1, len(text)):
        reader = EventReader(MESH_EVENTS)
        pieces = [text[start : start + size] for start in range(0, len(text), size)]
        found = [event for piece in pieces for event in reader.receive(piece)]
        assert found == [None, JOINED, MeshEvent(kind="no identifier\n", text="é")]


def test_invalid_and_endless_events_are_dropped():
    reader = EventReader(MESH_EVENTS)
    assert list(reader.receive(b"data: nonsense\n\ndata: {}\n\n")) == [MeshEvent()]
    with pytest.raises(ValueError, match="bytes"):
        list(reader.receive(b"x" * (WAITING_BYTES_MAX + 1)))


# --- closing -----------------------------------------------------------------------------------------------------


def test_close_does_not_hang_on_running_request(tmp_path):
    async def main() -> None:
        async with asyncio.timeout(20):
            peer = FakePeer()
            peer.slowly.set()
            server = ControlServer(peer, tmp_path)
            await server.start()
            runtime = runtime_file.read(tmp_path)
            assert runtime is not None
            client = ControlClient(tmp_path, runtime)
            asked = asyncio.create_task(asyncio.to_thread(client.doctor))
            while not server._server.server_state.tasks:
                await asyncio.sleep(0.01)
            await server.close()
            with pytest.raises(PeerError):
                await asked
            assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())


@pytest.mark.processes
def test_client_imports_are_light():
    code = "import sys, meshwit.client.connection.control_client; print(*sorted(sys.modules))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)

    heavy = {"starlette", "uvicorn", "asyncio", "anyio", "numpy", "rich", "cryptography", "meshwit.lang"}
    assert not heavy & set(done.stdout.split())
