"""Benchmark an activity in a subprocess with a time limit. Adapter."""

import asyncio
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from pathlib import Path
from typing import Final

import msgspec

import meshwit
from meshwit.cancel_shield import run_shielded
from meshwit.peer.exec import process_trees
from meshwit.peer.rates.activity_rates import Rate, RateError
from meshwit.system import SYSTEM

LIMIT_S: Final = 120.0
"""Limit for everything. Most benchmarks take two seconds; one that takes longer than this has failed."""
_ANSWER_BYTES_MAX: Final = 64 * 1024
_answer_decoder: Final[msgspec.json.Decoder[Rate | str]] = msgspec.json.Decoder(Rate | str)


async def measure_in_subprocess(activity: str, limit_s: float = LIMIT_S) -> Rate:
    """The rate of one worker process at an installed activity, by its benchmark.

    Raises:
        RateError: there is no rate; the message is the reason.
    """
    try:
        process = await _start(activity)
    except OSError as reason:
        raise RateError(f"`{activity}` cannot be measured: no process can be started: {reason}") from reason
    try:
        async with asyncio.timeout(limit_s):
            return await _read_rate(process, activity)
    except TimeoutError:
        raise RateError(f"the benchmark of `{activity}` took longer than {limit_s:g} s") from None
    finally:
        await run_shielded(_kill_process_tree(process))


async def _start(activity: str) -> Process:
    root = str(Path(next(iter(meshwit.__path__))).parent)
    path = os.pathsep.join([root, *(os.path.abspath(each) for each in sys.path if each)])
    return await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",
        "-m",
        "meshwit.peer.rates.benchmark_process",
        activity,
        stdin=PIPE,
        stdout=PIPE,
        stderr=DEVNULL,
        limit=_ANSWER_BYTES_MAX,
        cwd=root,  # `-m` imports from there first, and must not pick up the user's files
        **SYSTEM.python_options({**os.environ, "PYTHONPATH": path}),
    )


async def _read_rate(process: Process, activity: str) -> Rate:
    assert process.stdout is not None
    try:
        answer = _answer_decoder.decode(await process.stdout.readline())
    except ValueError, msgspec.DecodeError:  # ValueError: the line is too long
        raise RateError(f"the process that measured `{activity}` ended without a result") from None
    if isinstance(answer, str):
        raise RateError(answer)
    return answer


async def _kill_process_tree(process: Process) -> None:
    """End the process and all processes that it started."""
    assert process.stdin is not None
    if process.returncode is None:
        family = SYSTEM.descendants(process.pid)
        process_trees.kill(process.pid, family)
    process.stdin.close()
    await process.wait()
