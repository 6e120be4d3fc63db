"""Lists the files that a process has open on Windows.

psutil 7 asks for the name of every handle, and kills the asking thread if a pipe or a busy device delays the answer.
A thread that is killed while it holds the lock of the heap stops its whole process for good. So this module leaves
out pipes, and never kills a thread.
"""

import ctypes
import os
import struct
import sys
import threading
from ctypes import byref, c_uint32, c_void_p
from functools import cache
from string import ascii_uppercase
from typing import TYPE_CHECKING, Final

assert sys.platform == "win32" or not TYPE_CHECKING

NAME_WAIT_S: Final = 0.5
"""A handle gives no name during a call on it, such as a wait for changes of a folder. If lower, files are missed."""
_EXTENDED_HANDLE_INFORMATION, _LENGTH_MISMATCH = 64, 0xC0000004
_TABLE_BYTES_MAX: Final = 1 << 29
_HEAD, _ROW = struct.Struct("NN"), struct.Struct("PNN16x")
_DUPLICATE_HANDLES, _SAME_ACCESS, _ON_DISK = 0x40, 2, 1
_NAME_AS_OPENED, _WITH_DEVICE = 8, 2
_PATH_CHARS_MAX: Final = 32_768
_THIS_PROCESS: Final = c_void_p(-1)


@cache
def _load_kernel() -> ctypes.WinDLL:
    kernel = ctypes.WinDLL("kernel32")
    kernel.OpenProcess.restype = c_void_p
    return kernel


def list_paths(pid: int) -> list[str]:
    """Return the regular files that a process has open. Raises OSError if it has ended or cannot be examined."""
    kernel = _load_kernel()
    if not (process := c_void_p(kernel.OpenProcess(_DUPLICATE_HANDLES, False, pid))):
        raise OSError(f"the process {pid} cannot be examined")
    try:
        paths = {_find_path(process, handle) for handle in _list_handles(pid)}
    finally:
        kernel.CloseHandle(process)
    return [path for path in paths if path and os.path.isfile(path)]


def _list_handles(pid: int) -> list[int]:
    query, size = ctypes.windll.ntdll.NtQuerySystemInformation, 1 << 20
    while size <= _TABLE_BYTES_MAX:
        table, needed = ctypes.create_string_buffer(size), c_uint32()
        status = c_uint32(query(_EXTENDED_HANDLE_INFORMATION, table, size, byref(needed))).value
        if status == 0:
            rows = memoryview(table)[_HEAD.size : _HEAD.size + _HEAD.unpack_from(table)[0] * _ROW.size]
            return [handle for _, owner, handle in _ROW.iter_unpack(rows) if owner == pid]
        if status != _LENGTH_MISMATCH:
            break
        size = max(2 * size, needed.value * 5 // 4)  # the table may grow meanwhile
    raise OSError("Windows does not list its handles")


def _find_path(process: c_void_p, handle: int) -> str:
    """Return the path of a handle of that process; empty if it is not on a disk, or does not answer in time."""
    kernel, own, found = _load_kernel(), c_void_p(), list[str]()
    # The watch over a call would take a lookup in the other thread for the call's own use of a library.
    get_path, close = kernel.GetFinalPathNameByHandleW, kernel.CloseHandle
    if not kernel.DuplicateHandle(process, c_void_p(handle), _THIS_PROCESS, byref(own), 0, False, _SAME_ACCESS):
        return ""
    if kernel.GetFileType(own) != _ON_DISK:
        close(own)
        return ""

    def ask() -> None:
        name = ctypes.create_unicode_buffer(_PATH_CHARS_MAX)
        if not get_path(own, name, _PATH_CHARS_MAX, _NAME_AS_OPENED):  # some RAM disks do not register their letter
            get_path(own, name, _PATH_CHARS_MAX, _NAME_AS_OPENED | _WITH_DEVICE)
        close(own)
        found.append(name.value)

    (asking := threading.Thread(target=ask, name="meshwit-handle", daemon=True)).start()
    asking.join(NAME_WAIT_S)
    return spell_path(found[0]) if found else ""


def spell_path(name: str) -> str:
    """Return the usual form of a path that Windows gives for a handle; empty if its device has no letter."""
    if name.startswith("\\\\?\\"):
        return name.replace("\\\\?\\UNC\\", "\\\\", 1).removeprefix("\\\\?\\")
    device = ctypes.create_unicode_buffer(_PATH_CHARS_MAX)
    for drive in (f"{letter}:" for letter in ascii_uppercase):
        if _load_kernel().QueryDosDeviceW(drive, device, _PATH_CHARS_MAX) and name.startswith(f"{device.value}\\"):
            return drive + name.removeprefix(device.value)
    return ""
