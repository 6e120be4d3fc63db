"""The cache keeps within limits that the disk's free space does not show.

NFS and WSL cannot run here, so both have stand-ins. `python -m tests.systems booted` tests a real quota.
"""

import builtins
import errno
import os
import shutil
import time
from pathlib import Path

import pytest

from meshwit.files import cache_budget
from meshwit.files.cache_quota import record_write_error
from meshwit.files.eviction import DAY_S, sum_sizes
from meshwit.system.linux_disk_limits import list_free_bytes
from meshwit.workspace.file_view.blocks import block_cache
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES
from tests.portability import needs_linux

QUOTA = 24_000_000
LIMIT = 100_000_000


@pytest.fixture
def cache(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("MESHWIT_CACHE", str(tmp_path))
    return tmp_path


@needs_linux("the file view")
def test_blocks_make_room_when_a_quota_refuses_them(cache, monkeypatch):
    """The stand-in for `open` fails as NFS does, while the disk reports plenty of room."""
    refused = []

    def open_within_quota(path, mode):
        if sum_sizes(block_cache.list_entries()) + BLOCK_BYTES > QUOTA:
            refused.append(path)
            raise OSError(errno.EDQUOT, "Disk quota exceeded")
        return builtins.open(path, mode)

    monkeypatch.setattr(block_cache, "open", open_within_quota, raising=False)
    blocks = block_cache.BlockCache(block_cache.default_folder())
    data = os.urandom(BLOCK_BYTES)
    for number in range(2 * QUOTA // BLOCK_BYTES):
        blocks.store("ab", number, data)
        assert blocks.read("ab", number) == data
    assert len(refused) == 1
    assert QUOTA * 0.3 < sum_sizes(block_cache.list_entries()) < QUOTA * 0.6


@pytest.mark.parametrize("remedy", ["time", "limit"])
def test_refusal_lowers_the_budget_until_it_recovers(cache, remedy):
    assert not cache_budget.is_pruning_due()
    time.sleep(0.02)  # the times of files come from a coarser clock
    assert record_write_error(OSError(errno.EDQUOT, "Disk quota exceeded"), cache / "blobs")
    assert cache_budget.is_pruning_due()
    assert cache_budget.fit_to_disk(LIMIT, 0, cache) == cache_budget.BYTES_MIN
    if remedy == "time":
        [marker] = cache.glob("quota-*")
        os.utime(marker, (time.time() - DAY_S,) * 2)
    else:
        cache_budget.write_budget(LIMIT)
    assert cache_budget.fit_to_disk(LIMIT, 0, cache) == LIMIT


def test_other_errors_and_folders_leave_the_budget(cache):
    assert not record_write_error(OSError(errno.EIO, "Input/output error"), cache)
    assert not record_write_error(OSError(errno.EDQUOT, "Disk quota exceeded"), cache.parent)
    assert cache_budget.fit_to_disk(LIMIT, 0, cache) == LIMIT


@needs_linux("the table of mounts")
@pytest.mark.parametrize(("disk", "drive", "counts"), [("/", "C", True), ("/", "D", False), ("/mnt/wsl/a", "C", False)])
def test_windows_drive_limits_the_virtual_disk_of_wsl(tmp_path, disk, drive, counts):
    """The table has the format of WSL 2. `/proc`, which has no free space, stands in for a full drive."""
    device = tmp_path.stat().st_dev
    (tmp_path / "a drive").symlink_to("/proc")
    mounts = [
        f"80 60 {os.major(device)}:{os.minor(device)} / {disk} rw shared:1 - ext4 /dev/virtual rw,discard",
        rf"90 80 0:999 / {tmp_path}/a\040drive rw - 9p {drive}:\134 rw,aname=drvfs;path={drive}:\;uid=1000",
    ]
    assert shutil.disk_usage("/proc").free == 0
    assert list(list_free_bytes(tmp_path, "\n".join(mounts))) == ([0] if counts else [])
