"""Names a forked process for tools such as `top`, since its command stays that of its parent."""

from __future__ import annotations

import contextlib


def name_process(name: str) -> None:
    """Set the name of this process on Linux, which keeps 15 characters."""
    with contextlib.suppress(OSError), open("/proc/self/comm", "w", encoding="ascii") as file:
        file.write(name)
