"""Describes whether a device offers file views, and whether a job wants them. It imports quickly on every system."""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.workspace.paths import is_within

_launching = lazy_module("meshwit.system.mounting.launcher_client")

FILE_VIEW: Final = "file_view"
"""A capability. A peer that has it, even as false, can serve its files."""
OBSTACLE: Final = "file_view.obstacle"
UNGUARDED: Final = "file_view.unguarded"
"""A capability that says why the views of a device do not notice connections to `localhost`."""
UNGUARDED_NOTE: Final = "gives tasks its own localhost instead of yours; `meshwit doctor` says why"
SWITCH_VARIABLE: Final = "MESHWIT_FILE_VIEW"
"""`off` for a peer makes its device use copies; for a command, its job."""
RECALL_VARIABLE: Final = "MESHWIT_FILE_VIEW_RECALL"
"""`off` for a command or a Python caller places its tasks by speed alone, even if the caller's device is idle."""
TURNED_OFF: Final = f"{SWITCH_VARIABLE} is off"


class NoViewError(Exception):
    """This device cannot mount a view; the message says why."""


class ViewTerms(msgspec.Struct, frozen=True, omit_defaults=True):
    """Offers a job's tasks a view. Its caller is on Linux.

    Attributes:
        arch: the caller's.
        is_required: a device that cannot mount a view must not use a copy instead.
        shares_software: the run may use the device's software mount, and is repeated if that does not suffice.
    """

    arch: str
    is_required: bool = False
    shares_software: bool = False


class CallerView(msgspec.Struct, frozen=True, omit_defaults=True):
    """Offers the files and software of a stream's caller to its owner's devices.

    Attributes:
        folder: its working directory, free of symbolic links.
        has_copies: the items also name the blobs of a copy, which a device with a view need not fetch.
        python, user, group: its interpreter and ids, if the tasks are Python calls.
    """

    terms: ViewTerms
    folder: bytes
    has_copies: bool = False
    python: str = ""
    user: int = 0
    group: int = 0


class ViewAccess(msgspec.Struct, frozen=True, array_like=True):
    """How the processes of one step reach their peer, and where it stores blocks."""

    port: int
    secret: bytes
    cache: str


def is_wanted(variables: Mapping[str, str]) -> bool:
    """Whether a process with these variables may use views."""
    return SYSTEM.name == "linux" and variables.get(SWITCH_VARIABLE, "").strip().lower() not in ("off", "0", "no")


def view_capabilities() -> dict[str, object]:
    """Return this device's capabilities for views. The first call takes some hundredths of a second."""
    if SYSTEM.name != "linux":
        return {}
    obstacle, why_unguarded = _launching.probe_views() if is_wanted(os.environ) else (TURNED_OFF, "")
    reasons = {OBSTACLE: obstacle, UNGUARDED: why_unguarded}
    return {FILE_VIEW: not obstacle} | {name: reason for name, reason in reasons.items() if reason}


def require_view(arch: str) -> str:
    """Return the requirement that selects the devices with a view for a caller of this architecture."""
    return f"mine and {FILE_VIEW} and arch == {arch!r}"


def require_local_paths(paths: Sequence[bytes]) -> str:
    """The requirement for a job with these local paths, if any. Devices check for themselves whether they have them."""
    is_here = all(map(os.path.exists, paths))
    return ("mine" if is_here else "mine and not home") if paths else ""


def require_live_paths(terms: ViewTerms | None) -> str:
    """Return the requirement for tasks with live paths.

    Only a view can send files while a task runs. On the caller's device, a task without one works in place.
    """
    return f"home or ({require_view(terms.arch)})" if terms else "home"


def resolve_local_paths(paths: Iterable[str | os.PathLike[str]]) -> tuple[bytes, ...]:
    """The absolute form of paths that a user has declared to be each device's own. Raises ValueError and TypeError."""
    if isinstance(paths, str | bytes | os.PathLike):
        raise TypeError("the local paths are a list, not a single string or path")
    resolved = {os.fsencode(os.path.abspath(os.path.expanduser(path))) for path in paths}
    for path in resolved:
        if is_within(os.getcwdb(), path):
            raise ValueError(f"{os.fsdecode(path)} contains the current folder, so it cannot be local to each device")
    return tuple(sorted(resolved))
