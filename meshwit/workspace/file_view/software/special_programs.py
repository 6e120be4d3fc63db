"""Recognizes the programs whose effects no request to a view would show."""

import stat
import sys
from typing import TYPE_CHECKING

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system import known_tools
from meshwit.system.known_entries import name_tool
from meshwit.system.mounting.device_paths import SNAP_LAUNCHER
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.observations import HAS_CAPABILITIES, ViewFaultKind
from meshwit.workspace.paths import display_path


def is_locker(name: bytes) -> bool:
    """Whether a program takes locks, which the kernel handles without asking."""
    return known_tools.LOCKERS.matches(name_tool(name))


def check_program(node: ViewNode, rights: int) -> None:
    """Raise ViewFaultError if a program cannot work in a view."""
    if known_tools.OWNER_CHANGERS.matches(name_tool(node.name)):  # the kernel would refuse their calls without asking
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"ran {display_path(node.name)}")
    if node.origin == SNAP_LAUNCHER:  # a confined snap could not see a copy either
        raise ViewFaultError(ViewFaultKind.SPECIAL, "ran a snap")
    if node.mode & (stat.S_ISUID | stat.S_ISGID) or rights & HAS_CAPABILITIES:
        raise ViewFaultError(ViewFaultKind.UNSUPPORTED, f"ran {display_path(node.name)}, which needs privileges")
