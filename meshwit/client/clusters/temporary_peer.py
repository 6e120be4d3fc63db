"""A peer on a cluster node, started by `peer_script`. All its files are in one temporary folder.

It leaves when it has been idle, shortly before its wall time, on a signal, or when nobody reads its output any more.
"""

import asyncio
import base64
import contextlib
import gc
import os
import signal
import stat
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client.clusters.peer_script import UNUSED, WORKED, PeerOrder
from meshwit.client.device.peer_thread import NullPrompt
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.exec.shared_directory import SCRATCH_VARIABLE, suits_tasks
from meshwit.peer.mesh_peer import MeshPeer

CONNECT_WITHIN_S: Final = 20.0
MARGIN_S: Final = 20.0
"""Before the wall time, for handing in results and cleaning up."""


async def _serve(order: PeerOrder, home: Path, ends: float) -> bool:
    """True if it has worked. Raises UpError."""
    name, properties = order.member.membership.name, {"cluster": order.cluster}
    options = UpOptions(
        home=home,
        name=name,
        slots=order.slots or None,
        properties=properties,
        peers=order.contacts,
        relay_rate=0,
        ends_at=ends,
    )
    peer, ready = MeshPeer(options, NullPrompt()), asyncio.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, peer.end)
    running = asyncio.create_task(peer.run(lambda _: ready.set()))
    running.add_done_callback(lambda _: ready.set())
    await ready.wait()
    gc.freeze()
    busy_at, is_connected, has_worked, tasks = time.monotonic(), False, False, 0
    while not (await asyncio.wait([running], timeout=1.0))[0]:
        engine = peer.parts.jobs.engine
        lanes, before = engine.services.worker_service.lanes(), tasks
        tasks = sum(each.tasks_done for each in lanes)
        is_working = tasks != before or any(each.state != "idle" for each in lanes)
        if is_working or engine.services.worker_service.is_preparing or (engine.linked_peers() and not is_connected):
            busy_at = time.monotonic()
        has_worked, is_connected = has_worked or is_working, is_connected or bool(engine.linked_peers())
        if not is_connected and time.monotonic() - busy_at > CONNECT_WITHIN_S:
            places = ", ".join(f"{host} port {port}" for host, port in order.contacts)
            peer.end(
                UpError(f"the node cannot connect to the mesh at {places}: allow that, or add a member that it reaches")
            )
        elif (is_connected and time.monotonic() - busy_at > order.idle_s) or time.time() > ends or _is_abandoned():
            peer.end()
    await running
    return has_worked


def _is_abandoned() -> bool:
    try:
        return not (stat.S_ISREG(os.fstat(1).st_mode) or os.write(1, b"\n"))
    except OSError:
        return True


def main() -> None:
    """Run the order on stdin."""
    order = msgspec.msgpack.decode(base64.b64decode(sys.stdin.read()), type=PeerOrder)
    with tempfile.TemporaryDirectory(prefix="meshwit-node-", ignore_cleanup_errors=True) as folder:
        os.environ.update(MESHWIT_HOME=f"{folder}/home", MESHWIT_CACHE=f"{folder}/cache")
        if suits_tasks(Path(folder)):  # a cluster gives each job room there, and clears it when the job is killed
            os.environ.setdefault(SCRATCH_VARIABLE, f"{folder}/scratch")
        order.member.install(Path(folder, "home"))
        try:
            has_worked = asyncio.run(_serve(order, Path(folder, "home"), float(sys.argv[1]) + order.wall_s - MARGIN_S))
        except UpError as error:
            sys.exit(error.message)
    with contextlib.suppress(OSError):
        os.write(1, f"{WORKED if has_worked else UNUSED}\n".encode())


if __name__ == "__main__":
    main()
