"""A program that outgrows its device's memory runs again on a device with more."""

import asyncio
import shlex
from contextlib import AsyncExitStack

import pytest

from meshwit.model.ids import peer_id
from meshwit.peer.engine import JobEngine, PeerSettings
from tests.peer.worker.small_engines import SmallMesh, WatchedJob, registry, until

GROWS = """
import os, time
open("{log}", "a").write("x")
while not os.path.exists("{gate}"):
    time.sleep(0.02)
data = b"x" * (300 << 20)
time.sleep(60 if open("{log}").read() == "x" else 0)
"""
JOB = """
Job:Main(String:command, String:shared)
{
    MapCollection:runs = Grid.ForEach(x in [1]) => Program.Run(command, x, local: [shared]);
}
"""


@pytest.mark.long
def test_a_killed_process_tree_moves_to_the_larger_device(tmp_path):
    (shared := tmp_path / "shared").mkdir()  # elsewhere, what an attempt writes stays in its view
    log, gate, folder = shared / "log", shared / "gate", tmp_path / "job"
    folder.mkdir()
    code = GROWS.format(log=log, gate=gate).encode().hex()  # a visible path would keep the run at home

    async def main():
        async with AsyncExitStack() as stack:
            engines = []
            for name, mib in {"home": 250, "small": 200, "large": 2000}.items():
                settings = PeerSettings(workers=1, blobs=tmp_path / name, allow_pickle=True)
                engine = JobEngine(registry(), settings, peer_id(name.encode()), name)
                engines.append(await stack.enter_async_context(engine))
                engine._pool.memory_max_bytes = engine.capabilities["memory"] = mib << 20
            command = shlex.join(["python3", "-c", f"exec(bytes.fromhex('{code}'))"])
            job, mesh = WatchedJob(engines[0], JOB, command, str(shared), roots=(folder,)), SmallMesh(engines)
            await until(log.exists, "it runs at home")
            for other in engines[1:]:
                mesh.link(engines[0], other)
            gate.touch()
            return await job.ends()

    outcome = asyncio.run(main())
    assert outcome.state == "completed", outcome.error
    assert (outcome.variables["runs"][0]["device"], log.read_text()) == ("large", "xx")
