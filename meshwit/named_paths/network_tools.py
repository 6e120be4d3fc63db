"""Finds out whether a command starts one of the table's network tools."""

import os

from meshwit.named_paths.shell_syntax import ShellScanner, split_calls
from meshwit.system import SYSTEM, known_tools
from meshwit.system.known_entries import name_tool


def starts_network_tool(command: str) -> bool:
    """Whether a shell command calls one, also through a tool such as `timeout` or through `sh -c`."""
    return any(map(_is_network_call, split_calls(ShellScanner().feed(command).words())))


def _is_network_call(call: list[str]) -> bool:
    names = [name_tool(os.fsencode(word).replace(b"\\", b"/").removesuffix(b".exe")) for word in call]
    is_launched = known_tools.LAUNCHERS.matches(names[0])
    if any(map(known_tools.NETWORK_TOOLS.matches, names if is_launched else names[:1])):
        return True
    has_shell = is_launched or os.fsdecode(names[0]) in (*SYSTEM.posix_shells, "sh", "bash")
    return has_shell and "-c" in call[:-1] and starts_network_tool(call[call.index("-c") + 1])
