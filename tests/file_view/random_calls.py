"""Makes seeded random system calls in the current folder, and prints what each returns: `python -S FILE SEED`."""

import errno
import mmap
import os
import random
import sys
import zlib

NAMES = ("a", "b", "big", "d", "d/a", "d/e", "d/e/a", "n", "n/a", "n/e", "link", "../above", "ro", "ro/a", "empty")
FLAGS = (
    os.O_RDONLY,
    os.O_RDWR,
    os.O_RDWR | os.O_CREAT,
    os.O_RDWR | os.O_APPEND,
    os.O_WRONLY,
    os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
    os.O_WRONLY | os.O_CREAT | os.O_APPEND,
    os.O_WRONLY | os.O_CREAT | os.O_EXCL,
)
SIZES = (0, 1, 100, 4096, 5000, 200_000)


def build():
    for folder in ("d/e", "ro"):
        os.makedirs(folder)
    for name, size in {"a": 10, "big": 300_000, "d/a": 5000, "d/e/a": 1, "../above": 7, "ro/a": 3, "empty": 0}.items():
        with open(name, "wb") as file:
            file.write(random.Random(name).randbytes(size))
    os.symlink("d/a", "link")
    os.chmod("ro/a", 0o444)


def run(seed):
    chance, handles = random.Random(seed), []

    def name():
        return chance.choice(NAMES)

    def handle():
        return chance.choice(handles) if handles else -1

    def data():
        return chance.randbytes(chance.choice(SIZES))

    def examine(status):
        return oct(status.st_mode), status.st_size if status.st_mode >> 12 != 4 else None

    def read(path):
        with open(path, "rb") as file:
            return zlib.crc32(file.read())

    def map_and_write():
        with mmap.mmap(handle(), 0) as mapped:
            mapped[len(mapped) // 2] = 7

    def set_time(path):
        os.utime(path, ns=(5 * 10**17, 5 * 10**17))
        return os.stat(path).st_mtime_ns

    calls = {
        "open": lambda: handles.append(os.open(name(), chance.choice(FLAGS), 0o644)),
        "open again": lambda: handles.append(os.open(name(), chance.choice(FLAGS), 0o600)),
        "close": lambda: os.close(handles.pop(chance.randrange(len(handles)))) if handles else None,
        "write": lambda: os.write(handle(), data()),
        "write again": lambda: os.write(handle(), data()),
        "pwrite": lambda: os.pwrite(handle(), data(), chance.choice(SIZES)),
        "pread": lambda: zlib.crc32(os.pread(handle(), chance.choice(SIZES), chance.choice(SIZES))),
        "ftruncate": lambda: os.ftruncate(handle(), chance.choice(SIZES)),
        "fstat": lambda: examine(os.fstat(handle())),
        "mmap": lambda: map_and_write() if handles else None,
        "truncate": lambda: os.truncate(name(), chance.choice(SIZES)),
        "read": lambda: read(name()),
        "stat": lambda: examine(os.lstat(name())),
        "access": lambda: os.access(name(), chance.choice([os.R_OK, os.W_OK, os.X_OK])),
        "list": lambda: sorted(os.listdir(chance.choice([".", "d", "d/e", "n", "a"]))),
        "mkdir": lambda: os.mkdir(name()),
        "rmdir": lambda: os.rmdir(name()),
        "unlink": lambda: os.unlink(name()),
        "rename": lambda: os.rename(name(), name()),
        "rename again": lambda: os.rename(name(), name()),
        "link": lambda: os.link(name(), name()) if seed % 3 == 0 else None,
        "symlink": lambda: os.symlink(chance.choice(["a", "d", "missing"]), name()),
        "chmod": lambda: os.chmod(name(), chance.choice([0o700, 0o755, 0o744])),
        "utime": lambda: set_time(name()),
    }
    for _ in range(chance.choice([10, 40, 120])):
        call = chance.choice(sorted(calls))
        try:
            print(call, calls[call]())
        except OSError as reason:
            print(call, errno.errorcode[reason.errno])
        except ValueError:
            print(call, "empty")


if __name__ == "__main__":
    build() if sys.argv[1] == "build" else run(int(sys.argv[1]))
