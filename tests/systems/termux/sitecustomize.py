"""With this folder on `PYTHONPATH`, a Python on Linux has the restrictions of an Android app.

It uses an audit hook, because seccomp cannot filter by path. `TERMUX_MISSING` lists packages that are not installed.
"""

import errno
import os
import sys

DENIED = ("/proc/stat", "/proc/net", "/proc/loadavg", "/proc/uptime", "/proc/vmstat", "/sys/class", "/dev/shm")


def deny(event, arguments):
    if event in ("open", "os.listdir", "os.scandir", "os.mkdir") and str(arguments[0]).startswith(DENIED):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), arguments[0])


sys.addaudithook(deny)
sys.getandroidapilevel = lambda: 24
sys.modules.update(dict.fromkeys(os.environ.get("TERMUX_MISSING", "").split()))
del os.link
