"""How soon a borrowed task ends: `python -m benchmarks.lending`. Needs a sandbox.

A lender and a borrower run in this process, linked over loopback. Times end when the task's process is gone.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path
from subprocess import DEVNULL

import pytest

from benchmarks.ratio import Verdict, at_most, main
from meshwit.lang.check.checker import compile_script
from tests.exchange.borrowers import PROGRAMS, lend, lending_pair, sleepers
from tests.peer.mesh.small_peers import Lab, alone_on_this_device

OWN_JOB = "Job:Own() { DoubleCollection:roots = Grid.ForEach(each in [4.0]) => Math.Sqrt(each); }"


def lending(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        alone_on_this_device(patch, Path(folder))
        return asyncio.run(_measure(Lab(Path(folder)), options.rounds))


async def _measure(lab: Lab, rounds: int) -> list[Verdict]:
    lender, borrower = await lending_pair(lab, kinds=PROGRAMS)
    engine = lender.peer.parts.jobs.engine

    async def stop() -> None:
        words = ["-m", "meshwit", "lend", "--stop", "--home", str(lender.home)]
        await (await asyncio.create_subprocess_exec(sys.executable, *words, stdout=DEVNULL)).wait()

    async def submit() -> None:
        engine.start(compile_script(OWN_JOB, engine.registry.offer), "Own", [], None)

    verdicts = []
    for title, action in (("starting `meshwit lend --stop`", stop), ("submitting a job of the mesh", submit)):
        times = []
        for _ in range(rounds):
            await lend(lender)
            await lab.until(lambda: not lender.peer.exchange.lender.views()[0].note)
            borrower.start("sleep 600")
            await lab.until(sleepers)
            (task,), began = sleepers(), time.perf_counter()
            acting = asyncio.create_task(action())
            await asyncio.to_thread(task.wait, 60)
            times.append(time.perf_counter() - began)
            await acting
        verdicts.append(at_most(f"{title} ends a borrowed task, at worst", 1.0, max(times), "s"))
    await asyncio.gather(*(each.cancel() for each in lab.devices))
    return verdicts


if __name__ == "__main__":
    main([lending], __doc__)
