"""A busy peer searches few objects at a time for cycles, and still frees all of them. Each case has its own process."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

PROGRAM = """
import asyncio, gc, weakref
from meshwit.lang.gc_pause import MANY_OBJECTS, without_collecting
from meshwit.peer.system import cycle_search, memory_release

class Ring(list):
    def __init__(self, items=()):
        super().__init__([self, *items])

async def until(condition):
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.01)

async def main():
    memory_release.TRIM_S, busy, usual = 0.01, True, gc.get_threshold()
    cycle_search.CYCLES.take_over()
    trimmer = memory_release.MemoryTrimmer(lambda: busy)
    trimmer.job_began()
{}
asyncio.run(main())
"""
CASES = {
    "cycles of a long script go when the peer is idle": """
with without_collecting():
    ring = weakref.ref(Ring([b"x" * 200_000_000, *([] for _ in range(2 * MANY_OBJECTS))]))
gc.collect()
assert ring() is not None
busy = False
await until(lambda: ring() is None and gc.get_threshold() == usual)
""",
    "an idle peer that has hardly grown does not search what it has loaded": """
with without_collecting():
    rows = [[] for _ in range(2 * MANY_OBJECTS)]
excluded = []
gc.callbacks.append(lambda *_: excluded.append(gc.get_freeze_count()))
busy = False
await until(lambda: gc.get_threshold() == usual)
assert min(excluded) > len(rows)
""",
    "values that go soon after a long job are no reason to search all": """
with without_collecting():
    rows = [[] for _ in range(2 * MANY_OBJECTS)]
await asyncio.sleep(0.5)
values, excluded = [b"x" * 200_000_000], []
def searched(phase, search):
    if phase == "start" and search["generation"] == 2:
        excluded.append(gc.get_freeze_count())
        if len(excluded) == 3:
            values.clear()
gc.callbacks.append(searched)
busy = False
await until(lambda: gc.get_threshold() == usual)
assert not values and min(excluded) > len(rows)
""",
    "no search visits large values": """
visits = []
def count(phase, search):
    if phase == "start":
        found = [each for age in range(search["generation"] + 1) for each in gc.get_objects(age)]
        visits.append(sum(len(each) for each in found if type(each) in (list, tuple)))
gc.callbacks.append(count)
numbers = list(range(3_000_000))
rows = [[number] for number in range(1_200_000)]
assert 0 < max(visits) < 500_000, visits
""",
    "small cycles go while the peer is busy": """
for _ in range(20 * MANY_OBJECTS):
    Ring()
gc.unfreeze()
assert gc.collect() < 4 * MANY_OBJECTS
""",
    "large cycles go in a peer that is never idle": """
ring = weakref.ref(Ring([b"x" * 200_000_000]))
rows = [[] for _ in range(2 * MANY_OBJECTS)]
await asyncio.sleep(0.1)
assert ring() is not None
cycle_search.OVERDUE_S = 0
await until(lambda: ring() is None)
""",
    "large cycles go after many jobs, and those in use then go later": """
ring, used = weakref.ref(Ring([b"x" * 200_000_000])), Ring([b"y" * 200_000_000])
rows = [[] for _ in range(2 * MANY_OBJECTS)]
for job in range(memory_release.JOBS_WHILE_BUSY):
    trimmer.job_began(str(job))
await until(lambda: ring() is None)
ring, used, busy = weakref.ref(used), None, False
await until(lambda: ring() is None)
""",
}


@pytest.mark.parametrize("case", CASES)
def test_searches(case):
    program = PROGRAM.format(textwrap.indent(CASES[case], "    "))
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
