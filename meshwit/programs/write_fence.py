"""Keeps a run on another device from leaving its results there, where its caller would never find them.

Linux's Landlock lets the run write only to its copy and to places that hold no results: temporary folders, settings and
caches, and network drives. Any other write fails, so the run is repeated on the caller's device. This guards against
mistakes, and is no sandbox.
"""

import contextlib
import os
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module, lazy_pattern
from meshwit.programs.error_messages import build_pattern
from meshwit.system import SYSTEM
from meshwit.system.network_mounts import list_network_mounts

_landlock = lazy_module("meshwit.system.sandbox.landlock")

_OF_THE_SYSTEM: Final = ("/tmp", "/var/tmp", "/dev", "/proc", "/sys", "/run/user", "/run/lock", "/var/cache")
_PLACE_VARIABLE: Final = lazy_pattern(r"TMPDIR|XDG_\w+_(HOME|DIR)|\w+_CACHE(_DIR)?|MESHWIT_HOME|HF_HOME")
_DENIED_PATH: Final = rb"(?m)^(?=.*%s).*?(?<![\w.])(/[^\s'\"\x80-\xff:]+)"
_NEEDS_PRIVILEGES: Final = (
    rb"(?im)no.new.privileges|snap-confine|^mount: |"
    rb"^(?=.*(%s|failed)).*\b(mount|unshare|namespace|setuid|uid.?map|propagation)\b"
)


class WriteFence:
    """The fence of one worker process."""

    def __init__(self) -> None:
        self._open_for = ""
        self._writable: tuple[str, list[str]] = "", []

    def applies_to(self, job: str) -> bool:
        """Whether the runs of a job can be fenced."""
        return SYSTEM.name == "linux" and job != self._open_for

    def enter(self, job: str, scratch: Path, environment: Mapping[str, str]) -> bool:
        """Fence the calling thread and all that it starts, for good. Returns whether the kernel could."""
        if self._writable[0] != job:
            self._writable = job, _list_writable(scratch, environment)
        try:
            _landlock.limit_writes(self._writable[1])
        except OSError:
            return False
        return True

    def open_if_needed(self, job: str, stderr: bytes) -> bool:
        """After a failure: drop the fence for a job whose program needs to mount or to gain privileges, as containers
        do, since Landlock forbids both. Returns whether that was the case."""
        if re.search(_NEEDS_PRIVILEGES % build_pattern("Operation not permitted"), stderr) and not find_denied_path(
            stderr
        ):
            self._open_for = job
        return self._open_for == job


def find_denied_path(stderr: bytes) -> bytes:
    """The path in an error message of a write that the fence may have stopped; empty if there is none."""
    paths = re.findall(_DENIED_PATH % build_pattern("Permission denied"), stderr) if b"/" in stderr else []
    return next((path for path in paths if b"/." not in path), b"")


def _list_writable(scratch: Path, environment: Mapping[str, str]) -> list[str]:
    named = [path for name, path in environment.items() if _PLACE_VARIABLE.fullmatch(name) and os.path.isabs(path)]
    settings: list[str] = []
    with contextlib.suppress(OSError):
        home = Path(environment.get("HOME") or Path.home())
        for name in (".cache", ".config"):  # the fence would keep a tool from making them
            (home / name).mkdir(0o700, exist_ok=True)
        settings = list(map(str, home.glob(".*")))
    return [str(scratch), tempfile.gettempdir(), *_OF_THE_SYSTEM, *named, *settings, *list_network_mounts()]
