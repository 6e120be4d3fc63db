"""Start of a peer: its name, its port, and a start that is cancelled."""

import asyncio
import contextlib
import json
import os
import socket

import pytest

from meshwit.peer.control.peer_options import UpError
from meshwit.peer.mesh.saved_state import load_state
from meshwit.peer.startup import member_name
from tests.peer.mesh.small_peers import choose_port, founded, isolate_peers, run_in_lab

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)


@pytest.mark.parametrize(
    ("wanted", "certified", "name"),
    [
        ("", "den", "den"),
        ("den", "den", "den"),
        ("den", "den-2", "den-2"),
        ("eve", "den", "eve"),
        ("den", "den-too", "den"),
        ("den", "eve-2", "den"),
        ("my laptop", "my-laptop-3", "my-laptop-3"),
        ("x" * 64, "x" * 58 + "-2", "x" * 58 + "-2"),
        ("den", "den-", "den"),
    ],
)
def test_chosen_name_gets_unique_suffix(wanted, certified, name):
    assert member_name(wanted, certified) == name


def test_suffix_is_dropped_when_namesake_leaves():
    assert member_name("den", "den-2", "den") == "den"
    assert member_name("den", "den-2", "eve") == "den-2"
    assert member_name("den-2", "den-2", "den") == "den-2", "the owner wants it"


def test_requested_port_in_use_is_an_error(tmp_path):
    async def test(lab):
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            port = taken.getsockname()[1]
            with pytest.raises(UpError, match=f"port {port} cannot be used"):
                await founded(lab, "ada", port=port)

    run_in_lab(tmp_path, test)


def test_saved_port_in_use_is_replaced(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        port = first.port
        await first.down()
        with socket.socket() as taken:
            if os.name == "posix":  # connections of before may linger
                taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            with contextlib.suppress(OSError):  # somebody else has it: as good
                taken.bind(("", port))
                taken.listen()
            await first.up()
            assert first.port != port

    run_in_lab(tmp_path, test)


def test_saved_port_is_reused(tmp_path):
    async def test(lab):
        port = choose_port()
        first = await founded(lab, "ada", port=port)
        await first.down()
        await first.up()
        assert first.port == port

    run_in_lab(tmp_path, test)


def test_reports_starting_until_ready(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        file = first.home / "peers" / "1" / "control.json"
        await first.down()
        starts = asyncio.create_task(first.up())
        ports = []
        while not starts.done():  # between any two steps of the start
            ports.append(json.loads(file.read_bytes())["port"] if file.exists() else None)
            await asyncio.sleep(0)
        await starts
        before, starting, answers = dict.fromkeys(ports)
        assert (before, starting) == (None, 0) and answers

        await first.down()
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            with pytest.raises(UpError, match="cannot be used"):
                await first.up(port=taken.getsockname()[1])
        assert not file.exists(), "it does not start any more"

    run_in_lab(tmp_path, test)


def test_slots_persist_after_failed_join(tmp_path):
    async def test(lab):
        waiting = lab.device("ada").start(await founded(lab, "den"), slots=1)
        saved = waiting.home / "peers" / "1" / "peer.json"
        await lab.until(saved.exists, "its options are saved")
        assert load_state(saved.parent).slots == 1 and not (saved.parent / "membership.msgpack").exists()
        await waiting.cancel()

    run_in_lab(tmp_path, test)


def test_corrupt_saved_state_is_tolerated(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        await first.down()
        (first.home / "peers" / "1" / "peer.json").write_bytes(b'{"port": 99999}')
        (first.home / "peers" / "1" / "address_book").write_bytes(b"\x00")
        await first.up()

    run_in_lab(tmp_path, test)


def test_cancelled_start_leaves_nothing(tmp_path):
    """The start is cancelled at several moments; the lab checks what is left each time."""

    async def test(lab):
        for turns in (0, 1, 5, 20, 60, 120):
            device = lab.device(f"ada{turns}").start()
            for _ in range(turns):
                await asyncio.sleep(0.002)
            await device.cancel()

    run_in_lab(tmp_path, test)
