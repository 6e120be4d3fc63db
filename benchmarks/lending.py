"""How soon a borrowed task ends, and how a bandwidth limit holds: `python -m benchmarks.lending`. Needs a sandbox.

A lender and a borrower run in this process, linked over loopback. A task has ended when its process is gone.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path
from subprocess import DEVNULL

import pytest

from benchmarks.ratio import Verdict, at_most, main
from meshwit.lang.check.checker import compile_script
from meshwit.peer.protocol.tasks import TaskResults
from tests.exchange.borrowers import PROGRAMS, lend, lending_pair, sleepers
from tests.peer.mesh.small_peers import Lab, isolate_peers

MBIT, FILE_BYTES = 20, 20_000_000
OWN_JOB = "Job:Own() { DoubleCollection:roots = Grid.ForEach(each in [4.0]) => Math.Sqrt(each); }"


def lending(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        isolate_peers(patch, Path(folder))
        return asyncio.run(_measure(Lab(Path(folder)), options.rounds))


async def _measure(lab: Lab, rounds: int) -> list[Verdict]:
    lender, borrower = await lending_pair(lab, kinds=PROGRAMS)
    engine = lender.peer.parts.jobs.engine

    async def stop() -> float:
        began = time.perf_counter()
        words = ["-m", "meshwit", "lend", "--stop", "--home", str(lender.home)]
        await (await asyncio.create_subprocess_exec(sys.executable, *words, stdout=DEVNULL)).wait()
        return began

    async def submit() -> float:
        engine.start(compile_script(OWN_JOB, engine.registry.offer), "Own", [], None)
        while not engine.services.worker_service.host.jobs():
            await asyncio.sleep(0)
        return time.perf_counter()

    verdicts = []
    for title, action in (("starting `meshwit lend --stop`", stop), ("the arrival of the mesh's own step", submit)):
        times = []
        for _ in range(rounds):
            await lend(lender)
            await lab.until(lambda: not lender.peer.exchange.lender.views()[0].note)
            borrower.start("sleep 600")
            await lab.until(sleepers)
            (task,) = sleepers()
            acting = asyncio.create_task(action())
            await asyncio.to_thread(task.wait, 60)
            times.append(time.perf_counter() - await acting)
        verdicts.append(at_most(f"{title} ends a borrowed task, at worst", 1.0, max(times), "s"))
    await lend(lender, enabled=False)
    await lend(lender, mbit=MBIT)
    await lab.until(lambda: not lender.peer.exchange.lender.views()[0].note)
    step = borrower.start(f"head -c {FILE_BYTES} /dev/urandom")
    results, _ = await borrower.take(step, TaskResults)
    began = time.perf_counter()
    assert await borrower.routes.fetch(results.blobs, borrower.lender) == ""
    verdicts.append(_rate("sends", began))
    request = borrower.request("true")[0], [borrower.engine.blobs.put(os.urandom(FILE_BYTES))]
    began = time.perf_counter()
    borrower.assign(step, request)
    await borrower.output(step)
    verdicts.append(_rate("receives", began))
    await asyncio.gather(*(each.cancel() for each in lab.devices))
    return verdicts


def _rate(direction: str, began: float) -> Verdict:
    mbit = 8e-6 * FILE_BYTES / (time.perf_counter() - began)
    return at_most(f"a lender limited to {MBIT} Mbit/s {direction}", 1.05 * MBIT, mbit, "Mbit/s")


if __name__ == "__main__":
    main([lending], __doc__)
