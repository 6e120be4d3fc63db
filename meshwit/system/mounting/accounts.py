"""Describes this process's account for other devices, if only a directory service such as LDAP knows it."""

import contextlib
import grp
import os
import pwd
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

_USERS, _GROUPS = b"/etc/passwd", b"/etc/group"
ACCOUNT_FILES: Final = (_USERS, _GROUPS)


def complete_account_files() -> dict[bytes, bytes]:
    """Return the contents of those `ACCOUNT_FILES` that lack this user or its group, with the entry added.

    A view maps no other user or group. A password hash, which NIS may supply, is left out.
    """
    files: dict[bytes, bytes] = {}
    with contextlib.suppress(KeyError, OSError):
        user = pwd.getpwuid(os.geteuid())
        details = str(user.pw_gid), user.pw_gecos, user.pw_dir, user.pw_shell
        files |= _complete(_USERS, user.pw_name, user.pw_uid, *details)
    with contextlib.suppress(KeyError, OSError):
        group = grp.getgrgid(os.getegid())
        files |= _complete(_GROUPS, group.gr_name, group.gr_gid, ",".join(group.gr_mem))
    return files


def _complete(path: bytes, name: str, number: int, *details: str) -> dict[bytes, bytes]:
    with open(path, "rb") as file:
        lines = file.read().splitlines()
    if any(line.split(b":")[2:3] == [b"%d" % number] for line in lines):
        return {}
    fields = (field.replace(":", " ").replace("\n", " ") for field in (name, "x", str(number), *details))
    return {path: b"\n".join([*lines, os.fsencode(":".join(fields)), b""])}
