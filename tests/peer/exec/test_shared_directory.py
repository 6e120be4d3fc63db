"""Directories of running processes: nothing removes them but the end of their process."""

import os
import shutil
import sys

import numpy as np
import pytest

from meshwit.peer.exec.shared_directory import ProcessDirectory, sweep
from tests.peer.exec.driver import Driver, run_async
from tests.portability import needs_posix

pytestmark = pytest.mark.processes


def named(path, *, later_s):
    """The same directory, as it looks after a step of the clock: its process seems to have begun at another time."""
    start, pid, created_ms, rest = path.name.rsplit("-", 3)
    return path.rename(path.with_name(f"{start}-{pid}-{int(created_ms) - 1000 * later_s}-{rest}"))


@pytest.mark.skipif(sys.platform == "win32", reason="the creation time of a process is fixed there")
def test_clock_jump_keeps_active_directory(tmp_path):
    with ProcessDirectory(tmp_path) as used:
        moved = named(used, later_s=3600)
        left = tmp_path / f"meshwit-exec-{os.getpid()}-1000-left"
        left.mkdir()
        sweep(tmp_path)
        assert list(tmp_path.iterdir()) == [moved]


def test_directory_is_removed_on_exit(tmp_path):
    with ProcessDirectory(tmp_path) as used:
        (used / "file").write_text("x")
    assert not used.exists()


@needs_posix("way to remove open files")
def test_pool_survives_directory_removal(tmp_path):
    arrays = [np.full(1 << 17, float(n)) for n in range(6)]

    async def main():
        async with Driver(2, directory=tmp_path) as driver:
            before = await driver.run("double", arrays[:1])
            shutil.rmtree(driver.pool._directory.path)
            for worker in list(driver.pool._crew.workers):
                if worker is not None:
                    worker.kill_later(0.0)
            after = await driver.run("double", arrays)
            assert driver.pool._directory.path.stat().st_mode & 0o077 == 0 or os.name == "nt"
        assert not driver.pool._directory.path.exists()
        return before, after

    before, after = run_async(main)
    assert np.array_equal(before.values[0], arrays[0] * 2)
    assert not after.failures
    assert all(np.array_equal(after.values[n], array * 2) for n, array in enumerate(arrays))


@needs_posix("way to remove open files")
def test_live_workers_survive_directory_removal(tmp_path):
    arrays = [np.full(1 << 17, float(n)) for n in range(6)]

    async def main():
        async with Driver(2, directory=tmp_path) as driver:
            await driver.run("double", arrays)
            shutil.rmtree(driver.pool._directory.path)
            return await driver.run("double", arrays)

    after = run_async(main)
    assert not after.failures
    assert all(np.array_equal(after.values[n], array * 2) for n, array in enumerate(arrays))
