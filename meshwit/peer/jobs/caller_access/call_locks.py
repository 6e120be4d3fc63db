"""Holds the locks of Python calls that have no view, where they exclude the calls on the caller's device."""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor

_file_locks = lazy_module("meshwit.system.mounting.file_locks")  # it exists only on Linux

POLL_S: Final = 0.01
type IsRunning = Callable[[], Awaitable[bool]]


async def take_lock(file: Path, is_running: IsRunning) -> contextlib.ExitStack:
    """Wait for the lock of a file, which is created if necessary. Raises OSError."""
    while (lock := await asyncio.to_thread(_try_lock, file)) is None:
        if not await is_running():
            raise OSError("the call has ended")
        await asyncio.sleep(POLL_S)
    return lock


async def keep_lock(lock: contextlib.ExitStack, is_running: IsRunning) -> None:
    """Release a lock when its call has ended, in whatever way."""
    with lock:
        while await is_running():
            await asyncio.sleep(POLL_S)


def _try_lock(file: Path) -> contextlib.ExitStack | None:
    if SYSTEM.name == "linux":
        lock: contextlib.ExitStack | None = _file_locks.lock_by_name(os.fsencode(file))
        return lock
    if SYSTEM.name == "windows":  # its locks are on ranges of bytes, and would also stop the call's commit
        raise OSError("Windows cannot hold a lock for another device")
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, descriptor := open_descriptor(file, os.O_RDONLY | os.O_CREAT, 0o666))
        return stack.pop_all() if SYSTEM.try_lock(descriptor) else None
