"""The objects of a long script cost no search for cycles while jobs run, and their cycles are freed afterwards."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import asyncio, gc, weakref
from meshwit.lang.gc_pause import MANY_OBJECTS, without_collecting
from meshwit.peer.system import memory_release

class Part: ...

async def main():
    memory_release.TRIM_S = 0.01
    memory_release.keep_what_is_loaded()
    with without_collecting():
        parts = [Part() for _ in range(2 * MANY_OBJECTS)]
        parts[0].all = parts
    first = weakref.ref(parts[0])
    del parts
    gc.collect()
    assert first() is not None
    memory_release.MemoryTrimmer(lambda: False).job_began()
    async with asyncio.timeout(30):
        while first() is not None:
            await asyncio.sleep(0.01)

asyncio.run(main())
"""


def test_cycles_of_a_long_script_go_when_the_peer_is_idle():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
