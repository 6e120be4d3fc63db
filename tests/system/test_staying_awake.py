"""A device with work holds the inhibitors of logind and of the desktops, here on a private D-Bus."""

import asyncio
import contextlib
import os
import queue
import shutil
import subprocess
import sys
import threading

import pytest

import meshwit
from meshwit.peer.monitors.keep_awake import stay_awake_while
from meshwit.system import SYSTEM

pytestmark = pytest.mark.processes

SERVICES = ("org.freedesktop.login1", "org.gnome.SessionManager", "org.freedesktop.PowerManagement")


@pytest.fixture
def inhibitors(tmp_path_factory, monkeypatch):
    """The calls that the services receive, each with a pipe that closes when its inhibitor is released."""
    if SYSTEM.name != "linux" or not shutil.which("dbus-daemon") or SYSTEM.power().plugged_in is False:
        pytest.skip("needs dbus-daemon and mains power")
    jeepney, blocking = pytest.importorskip("jeepney"), pytest.importorskip("jeepney.io.blocking")
    address, calls = f"unix:path={tmp_path_factory.mktemp('bus')}/bus", queue.Queue()
    for bus in ("SYSTEM", "SESSION"):
        monkeypatch.setenv(f"DBUS_{bus}_BUS_ADDRESS", address)

    def serve():
        with contextlib.suppress(OSError):
            while True:
                if (call := connection.receive()).header.message_type is jeepney.MessageType.method_call:
                    held, given = os.pipe()
                    connection.send(jeepney.new_method_return(call, "h", (given,)))
                    os.close(given)
                    calls.put((call.header.fields[jeepney.HeaderFields.interface], call.body, held))

    command = ["dbus-daemon", "--session", f"--address={address}", "--print-address"]
    with contextlib.ExitStack() as stack:
        daemon = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        stack.callback(daemon.terminate)
        daemon.stdout.readline()
        connection = stack.enter_context(blocking.open_dbus_connection(address, enable_fds=True))
        for name in SERVICES:
            connection.send_and_get_reply(jeepney.message_bus.RequestName(name))
        (server := threading.Thread(target=serve)).start()
        stack.callback(server.join)
        stack.callback(daemon.terminate)
        yield calls


def test_sleep_is_inhibited_only_while_there_is_work(inhibitors):
    async def main():
        work = []
        async with stay_awake_while(lambda: bool(work), every_s=0.001):
            await asyncio.sleep(0.1)
            assert inhibitors.empty()
            work.append("task")
            calls = [await asyncio.to_thread(inhibitors.get, timeout=60) for _ in SERVICES]
            work.clear()
            for _, _, held in calls:
                assert await asyncio.to_thread(os.read, held, 1) == b""
                os.close(held)
        return calls

    (logind, what, _), (gnome, flags, _), (kde, _, _) = asyncio.run(main())
    assert (logind, what[0], what[3]) == ("org.freedesktop.login1.Manager", "idle", "block")
    assert (gnome, flags[3], kde) == ("org.gnome.SessionManager", 4, "org.freedesktop.PowerManagement.Inhibit")


@pytest.mark.long
def test_a_running_command_keeps_the_device_awake(inhibitors, tmp_path):
    variables = {"MESHWIT_HOME": str(tmp_path / ".home"), "PYTHONPATH": os.path.dirname(meshwit.__path__[0])}
    command = [sys.executable, "-m", "meshwit", "each", "--here", "sleep", ":::", "600"]
    with subprocess.Popen(command, cwd=tmp_path, env=os.environ | variables) as process:
        try:
            calls = [inhibitors.get(timeout=120) for _ in SERVICES]
        finally:
            process.kill()
    for _, _, held in calls:
        assert os.read(held, 1) == b""
        os.close(held)
