import asyncio

import pytest

from tests.peer.mesh import small_peers


@pytest.fixture
def in_lab(monkeypatch, tmp_path):
    """Runs a coroutine function with a lab of real peers on loopback. Its jobs are detached when its task ends."""
    small_peers.isolate_peers(monkeypatch, tmp_path)
    monkeypatch.setattr(small_peers, "PATIENCE_S", 60.0)

    async def main(test) -> None:
        lab = small_peers.Lab(tmp_path)
        try:
            await asyncio.wait_for(asyncio.create_task(test(lab)), 180)
        finally:
            await asyncio.gather(*(each.cancel() for each in lab.devices))

    return lambda test: asyncio.run(main(test))
