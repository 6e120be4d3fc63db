"""Finds out which program a waiting thread runs, for the entries of `known_tools`."""

import contextlib
import os

from meshwit.system import known_tools
from meshwit.system.known_entries import KnownTools, name_tool


def name_program(thread: int) -> list[bytes]:
    """Return the names of a thread's command and of its binary. They differ for scripts and for BusyBox."""
    names = [read_command_name(thread)]
    with contextlib.suppress(OSError):
        names.append(os.path.basename(os.readlink(b"/proc/%d/exe" % thread)))
    return list(map(name_tool, filter(None, names)))


def read_command_name(thread: int) -> bytes:
    """Return the short name that the kernel has for a thread; empty if it has ended."""
    with contextlib.suppress(OSError), open(f"/proc/{thread}/comm", "rb", buffering=0) as file:
        return file.read(64).strip()
    return b""


def is_call_of(tools: KnownTools, thread: int) -> bool:
    """Whether a thread runs one of these tools, with options that its entry allows."""
    names = filter(tools.matches, name_program(thread))
    return any(tools.matches_call(name, read_arguments(thread).split(b"\0")) for name in names)


def read_arguments(thread: int) -> bytes:
    """Return the words of a thread's command, each ended by a null byte."""
    with contextlib.suppress(OSError), open(f"/proc/{thread}/cmdline", "rb", buffering=0) as file:
        return file.read()
    return b""


def needs_new_folder(thread: int) -> bool:
    """Whether a thread runs a plain `mkdir`. Any other program may go on if its folder exists."""
    tools = known_tools.FOLDER_MAKERS
    return any(map(tools.matches, name_program(thread))) and not is_call_of(tools, thread)
