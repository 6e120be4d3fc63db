"""Three engines in one loop, for the tests of a module."""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack

import pytest

from tests.peer.worker.small_engines import Stage, small_mesh, until


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    """Three engines."""
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        mesh = runner.run(stack.enter_async_context(small_mesh(3, tmp_path_factory.mktemp("mesh"))))
        yield Stage(runner, mesh)
        runner.run(stack.aclose())


@pytest.fixture
def no_leaks(stage: Stage) -> Iterator[None]:
    """Check that no step stays at any peer, nothing is pinned, and no peer accuses another."""
    yield
    stage.run(until(lambda: all(each.services.busy_jobs == 0 for each in stage.engines), "all steps are over"))
    assert stage.mesh.accused == []
    stage.run(until(lambda: not any(each.blobs._pins for each in stage.engines), "nothing is pinned"))
