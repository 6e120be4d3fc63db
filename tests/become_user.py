"""Runs a command as an ordinary user of a desktop. Root calls it as `python become_user.py SETTINGS COMMAND...`.

The settings are the fields of `tests.accounts.Account` as JSON, and `readable`, a list of paths that the user can reach
even below a private folder. All mounts are made in a new namespace, so only the command sees them.
"""

import ctypes
import json
import os
import re
import signal
import stat
import struct
import sys
from pathlib import Path

CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MS_BIND, MS_REC, MS_PRIVATE = 0x1000, 0x4000, 0x40000
MNT_DETACH = 2
AT_FDCWD, AT_EMPTY_PATH, AT_RECURSIVE = -100, 0x1000, 0x8000
SYS_OPEN_TREE, SYS_MOVE_MOUNT, SYS_MOUNT_SETATTR = 428, 429, 442
OPEN_TREE_CLONE, MOVE_MOUNT_F_EMPTY_PATH, MOUNT_ATTR_IDMAP = 1, 4, 0x100000
libc = ctypes.CDLL(None, use_errno=True)


def check(result, subject):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(subject))
    return result


def mount(source, target, kind=None, flags=0, options=""):
    check(libc.mount(os.fsencode(source), os.fsencode(target), kind, ctypes.c_ulong(flags), options.encode()), target)


def clone_tree(path):
    """Return a detached mount of a folder, which stays usable when its parents are covered."""
    flags = OPEN_TREE_CLONE | AT_RECURSIVE | os.O_CLOEXEC
    return check(libc.syscall(SYS_OPEN_TREE, AT_FDCWD, os.fsencode(path), flags), path)


def attach_tree(tree, path):
    path.mkdir(parents=True, exist_ok=True)
    check(libc.syscall(SYS_MOVE_MOUNT, tree, b"", AT_FDCWD, os.fsencode(path), MOVE_MOUNT_F_EMPTY_PATH), path)


def open_id_mapping(user):
    """Return a user namespace that swaps root and the user. Only a process can create one, hence the child."""
    if not (child := os.fork()):
        libc.unshare(CLONE_NEWUSER)
        os.kill(os.getpid(), signal.SIGSTOP)
        os._exit(0)
    try:
        os.waitpid(child, os.WUNTRACED)
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{child}/{name}").write_text(f"0 {user} 1\n{user} 0 1\n1 1 {user - 1}\n")
        return os.open(f"/proc/{child}/ns/user", os.O_RDONLY)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)


def clone_for_user(path, user):
    """Return a detached mount of a folder in which root's files belong to the user."""
    tree = clone_tree(path)
    attributes = struct.pack("4Q", MOUNT_ATTR_IDMAP, 0, 0, open_id_mapping(user))
    size = ctypes.c_size_t(len(attributes))
    check(libc.syscall(SYS_MOUNT_SETATTR, tree, b"", AT_EMPTY_PATH | AT_RECURSIVE, attributes, size), path)
    return tree


def replace_system_files(has_fuse, disabled):
    """Set the mode of `/dev/fuse`, which udev opens to everybody on a desktop, and make programs unusable."""
    mount("none", "/dev/shm", b"tmpfs")
    if os.path.exists("/dev/fuse"):
        os.mknod("/dev/shm/fuse", stat.S_IFCHR, os.stat("/dev/fuse").st_rdev)
        os.chmod("/dev/shm/fuse", 0o666 if has_fuse else 0o600)
        mount("/dev/shm/fuse", "/dev/fuse", flags=MS_BIND)
    libc.umount2(b"/dev/shm", MNT_DETACH)
    for program in disabled:
        mount(Path(__file__).with_name("__init__.py"), program, flags=MS_BIND)  # an empty file that never changes


def cover(folders):
    for folder in sorted(folders):
        if folder.is_dir():
            mount("none", folder, b"tmpfs", options="mode=1777" if folder == Path("/tmp") else "mode=755")


def drop_foreign_disks(own_paths):
    """Unmount the disks of tests that run meanwhile. Otherwise a command would see other files than its peer."""
    for point, base in re.findall(r" (/srv/(meshwit-hosts-\w+)/\S+) ", Path("/proc/self/mounts").read_text("latin-1")):
        if base not in own_paths:
            libc.umount2(os.fsencode(point), MNT_DETACH)


def arrange_folders(settings):
    user = settings["user"]
    readable = {Path(path): clone_tree(path) for path in settings["readable"]}
    shared = {Path(path): clone_for_user(path, user) for path in settings["shared"]}
    parents = {parent for path in readable | shared for parent in path.parents}
    parents.add(Path("/root"))  # a user's PATH has no folders that deny access
    cover(parent for parent in parents if not parent.stat().st_mode & stat.S_IXOTH)
    for path, tree in sorted(shared.items()):
        attach_tree(tree, path)
    cover(map(Path, settings["hidden"]))
    for path, tree in sorted(readable.items()):
        if not path.exists():
            attach_tree(tree, path)
    for folder, size in settings["disks"].items():
        mount("none", folder, b"tmpfs", options=f"size={size},uid={user}")
    for target, file in settings["replaced"].items():
        mount(file, target, flags=MS_BIND | MS_REC)


def main():
    settings, command = json.loads(sys.argv[1]), sys.argv[2:]
    user, folder = settings["user"], os.getcwd()
    check(libc.unshare(CLONE_NEWNS), "a mount namespace")
    mount("none", "/", flags=MS_REC | MS_PRIVATE)
    drop_foreign_disks(" ".join([*sys.argv, folder, *os.environ.values()]))
    replace_system_files(settings["has_fuse"], settings["disabled"])
    umask = os.umask(0o022)  # the user must be able to pass the mount points
    arrange_folders(settings)
    os.umask(umask)
    if os.path.isdir(folder):
        os.chdir(folder)  # the process is still in the mount that was covered
    for descriptor in range(3):
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            os.fchown(descriptor, user, user)  # otherwise the command cannot open `/dev/stdout`
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)  # Python ignores these, and the command would inherit that
    os.setgroups(settings["groups"])
    os.setgid(user)
    os.setuid(user)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
