"""Lists the files that a process has open on Windows.

psutil 7 asks for the name of every handle, and kills the asking thread if a pipe or a busy device delays the answer.
A thread that is killed while it holds the lock of the heap stops its whole process for good. So this module leaves
out pipes, and never kills a thread.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
import threading
from ctypes import byref, c_uint32, c_void_p
from typing import TYPE_CHECKING, Final

assert sys.platform == "win32" or not TYPE_CHECKING

NAME_WAIT_S: Final = 0.5
"""A handle gives no name during a call on it, such as a wait for changes of a folder. If lower, files are missed."""
_EXTENDED_HANDLE_INFORMATION, _LENGTH_MISMATCH = 64, 0xC0000004
_TABLE_BYTES_MAX: Final = 1 << 29
_HEAD, _ROW = struct.Struct("NN"), struct.Struct("PNN16x")
_DUPLICATE_HANDLES, _SAME_ACCESS, _ON_DISK, _NAME_AS_OPENED = 0x40, 2, 1, 8
_PATH_CHARS_MAX: Final = 32_768
_THIS_PROCESS: Final = c_void_p(-1)

# These are looked up now, because the watch over a call takes a lookup in another thread for the call's own.
_kernel, _query_system = ctypes.WinDLL("kernel32"), ctypes.WinDLL("ntdll").NtQuerySystemInformation
_open_process, _close, _get_path = _kernel.OpenProcess, _kernel.CloseHandle, _kernel.GetFinalPathNameByHandleW
_open_process.restype, _query_system.restype = c_void_p, c_uint32


def list_paths(pid: int) -> list[str]:
    """Return the regular files that a process has open. Raises OSError if it has ended or cannot be examined."""
    if not (process := c_void_p(_open_process(_DUPLICATE_HANDLES, False, pid))):
        raise OSError(f"the process {pid} cannot be examined")
    try:
        paths = {_find_path(process, handle) for handle in _list_handles(pid)}
    finally:
        _close(process)
    return [path for path in paths if path and os.path.isfile(path)]


def _list_handles(pid: int) -> list[int]:
    size = 1 << 20
    while size <= _TABLE_BYTES_MAX:
        table, needed = ctypes.create_string_buffer(size), c_uint32()
        status = _query_system(_EXTENDED_HANDLE_INFORMATION, table, size, byref(needed))
        if status == 0:
            rows = memoryview(table)[_HEAD.size : _HEAD.size + _HEAD.unpack_from(table)[0] * _ROW.size]
            return [handle for _, owner, handle in _ROW.iter_unpack(rows) if owner == pid]
        if status != _LENGTH_MISMATCH:
            break
        size = max(2 * size, needed.value * 5 // 4)  # the table may grow meanwhile
    raise OSError("Windows does not list its handles")


def _find_path(process: c_void_p, handle: int) -> str:
    """Return the path of a handle of that process; empty if it is not on a disk, or does not answer in time."""
    own, found = c_void_p(), list[str]()
    if not _kernel.DuplicateHandle(process, c_void_p(handle), _THIS_PROCESS, byref(own), 0, False, _SAME_ACCESS):
        return ""
    if _kernel.GetFileType(own) != _ON_DISK:
        _close(own)
        return ""

    def ask() -> None:
        name = ctypes.create_unicode_buffer(_PATH_CHARS_MAX)
        _get_path(own, name, _PATH_CHARS_MAX, _NAME_AS_OPENED)
        _close(own)
        found.append(name.value)

    (asking := threading.Thread(target=ask, name="meshwit-handle", daemon=True)).start()
    asking.join(NAME_WAIT_S)
    return found[0].replace("\\\\?\\UNC\\", "\\\\", 1).removeprefix("\\\\?\\") if found else ""
