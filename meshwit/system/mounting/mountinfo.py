"""Parses `/proc/PID/mountinfo`; see proc_pid_mountinfo(5)."""

import re
from typing import NamedTuple


class MountLine(NamedTuple):
    """A mount, which shows the folder `inner` of a file system at `point`.

    Attributes:
        device: the major and minor number, as `8:1`.
        options: those of the file system.
    """

    number: str
    parent: str
    device: str
    inner: str
    point: str
    kind: str
    source: str
    options: str


def parse_mountinfo(text: str) -> list[MountLine]:
    """Return the mounts in the order of their lines."""
    lines = re.findall(r"(?ma)^(\d+) (\d+) (\S+) ([^ ]+) ([^ ]+) .*? - (\S+) ([^ ]*) (.*)$", text)
    return [MountLine(*map(_unescape, fields)) for fields in lines]


def _unescape(field: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)
