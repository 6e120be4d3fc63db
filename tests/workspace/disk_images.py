"""Power cuts as copies of a mounted disk image. A copy lacks all that the kernel has not written yet."""

import contextlib
import ctypes
import itertools
import os
import shutil
from pathlib import Path

import pytest

from tests.accounts import FIRST_USER
from tests.netlab import command, require_netlab
from tests.programs.hosts import permanent_folder


@contextlib.contextmanager
def mounted(folder, *arguments):
    """Run a command that mounts something on a folder, and unmount that afterwards."""
    require_netlab()
    folder.mkdir(exist_ok=True)
    command(*map(str, arguments), str(folder))
    try:
        yield folder
    finally:
        command("umount", "--lazy", str(folder))


@contextlib.contextmanager
def exfat_card(tmp_path):
    """Yield the top folder of a disk that ignores case, and belongs to the first device's user."""
    if not (shutil.which("mkfs.exfat") and shutil.which("mount.exfat-fuse") and os.path.exists("/dev/fuse")):
        pytest.skip("needs exfatprogs and exfat-fuse")
    require_netlab()
    with (image := tmp_path / "card.img").open("wb") as file:
        file.truncate(64 << 20)
    command("mkfs.exfat", str(image))
    # Other users get `tmp_path` through an id-mapped mount, which cannot include FUSE.
    options = f"loop,uid={FIRST_USER},gid={FIRST_USER}"
    with (
        permanent_folder() as base,
        mounted(base / "card", "mount", "-t", "exfat-fuse", "-o", options, image) as folder,
    ):
        yield folder


class DiskImage:
    """An ext4 disk that takes over the content of `folder`, and is mounted there within `connected`."""

    def __init__(self, image: Path, folder: Path, megabytes=64):
        require_netlab()
        if not shutil.which("mkfs.ext4") or not os.path.exists("/dev/loop-control"):
            pytest.skip("needs e2fsprogs and loop devices")
        self.image, self.folder, self._numbers = image, folder, itertools.count()
        folder.mkdir(exist_ok=True)
        options = f"lazy_itable_init=0,root_owner={folder.stat().st_uid}:{folder.stat().st_gid}"
        command("mkfs.ext4", "-q", "-b", "4096", "-E", options, "-d", str(folder), str(image), f"{megabytes}M")

    def connected(self, image=None):
        """Mount the disk, or a result of `cut_power` in its place."""
        return mounted(self.folder, "mount", "-o", "loop", image or self.image)

    def sync(self):
        command("sync", "--file-system", str(self.folder))

    def write_back(self, files=()):
        """Do what Linux may do at any time: write some files, and commit all names, as it does every 5 s."""
        for file in files:
            with contextlib.suppress(OSError), open(file, "rb") as opened:
                ctypes.CDLL(None).sync_file_range(opened.fileno(), ctypes.c_int64(0), ctypes.c_int64(0), 7)
        with (self.folder / "unrelated").open("ab", 0) as file:
            file.write(b".")
            os.fsync(file.fileno())

    def cut_power(self) -> Path:
        """Return a copy of the disk at one instant. It is taken again if a write arrives meanwhile."""
        device, copy = self.folder.stat().st_dev, self.image.with_suffix(f".{next(self._numbers)}")
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        source = (counters.parent / "loop" / "backing_file").read_text().strip()
        for _ in range(100):
            before = counters.read_text().split()
            command("cp", "--sparse=always", source, str(copy))
            in_flight = before[8]
            if in_flight == "0" and counters.read_text().split() == before:
                return copy
        raise AssertionError("the disk never comes to rest")
