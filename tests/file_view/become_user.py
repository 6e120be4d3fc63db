"""Runs a command as an ordinary user of a desktop: `unshare --mount python become_user.py SETTINGS COMMAND...`.

The settings are JSON: `user`, a number; `hidden`, folders that appear empty; `readable`, paths that the user can
reach, even below a private folder; `has_fuse`; `disks`, folders that become small disks, with their sizes;
`replaced`, files that take the place of others.
"""

import ctypes
import json
import os
import stat
import sys
from pathlib import Path

_BIND = 0x5000
libc = ctypes.CDLL(None, use_errno=True)


def mount(source, target, kind=None, flags=0, options=""):
    if libc.mount(os.fsencode(source), os.fsencode(target), kind, ctypes.c_ulong(flags), options.encode()):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(target))


def main():
    settings, *command = sys.argv[1:]
    settings = json.loads(settings)
    kept = {Path(path): os.open(path, os.O_PATH) for path in settings["readable"]}
    closed = {parent for path in kept for parent in path.parents if not parent.stat().st_mode & stat.S_IXOTH}
    covered = sorted({*closed, *map(Path, filter(os.path.isdir, settings["hidden"]))})
    if settings["has_fuse"]:  # as udev leaves it on a desktop
        original = os.open("/dev/shm", os.O_PATH)
        mount("none", "/dev/shm", b"tmpfs")
        os.mknod("/dev/shm/fuse", stat.S_IFCHR, os.stat("/dev/fuse").st_rdev)
        os.chmod("/dev/shm/fuse", 0o666)
        mount("/dev/shm/fuse", "/dev/fuse", flags=_BIND)
        libc.umount2(b"/dev/shm", 2)
        os.close(original)
    for folder in covered:
        if folder.exists():
            mount("none", folder, b"tmpfs", options="mode=1777" if folder == Path("/tmp") else "mode=755")
    for path, descriptor in sorted(kept.items()):
        if not path.exists():
            path.mkdir(parents=True)
            mount(f"/proc/self/fd/{descriptor}", path, flags=_BIND)
    for folder, size in settings["disks"].items():
        mount("none", folder, b"tmpfs", options=f"size={size},uid={settings['user']}")
    for target, file in settings["replaced"].items():
        mount(file, target, flags=_BIND)
    os.setgroups([])
    os.setgid(settings["user"])
    os.setuid(settings["user"])
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
