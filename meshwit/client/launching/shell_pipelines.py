"""Finds other `meshwit exec` commands in the same shell pipeline, on Linux.

They may need the same slot. So a reader does not take one before its input arrives, and a writer does not keep one
while it waits for its reader.
"""

import contextlib
import glob
import os
import re
from collections import defaultdict
from pathlib import Path
from typing import Final

_EXEC: Final = re.compile(rb"(^|[/\0])meshwit\0exec\0")


def is_piped_to_exec(pid: int, *, upstream: bool) -> bool:
    """Whether the stdin of a process comes from such a command, or its stdout leads to one, through any filters."""
    near, far = (0, 1) if upstream else (1, 0)
    if not (first := _name_pipe(f"/proc/{pid}", near)):
        return False
    by_pipe: defaultdict[str, list[str]] = defaultdict(list)
    for process in glob.glob("/proc/[0-9]*"):
        if pipe := _name_pipe(process, far):
            by_pipe[pipe].append(process)
    pipes = [first]
    while pipes:
        for process in by_pipe.pop(pipes.pop(), ()):
            with contextlib.suppress(OSError):
                if _EXEC.search(Path(process, "cmdline").read_bytes()):
                    return True
            pipes.append(_name_pipe(process, near))
    return False


def _name_pipe(process: str, descriptor: int) -> str:
    with contextlib.suppress(OSError):
        if (target := os.readlink(f"{process}/fd/{descriptor}")).startswith("pipe:"):
            return target
    return ""
