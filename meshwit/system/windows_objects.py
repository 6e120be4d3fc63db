"""Job objects, power requests, sessions and open files of Windows, for which Python has no module."""

import contextlib
import ctypes
import os
import sys
from collections.abc import Iterator
from ctypes import c_size_t, c_uint32, c_uint64, c_void_p, c_wchar_p
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "win32" or not TYPE_CHECKING

_EXTENDED_LIMIT_INFORMATION: Final = 9
_KILL_ON_JOB_CLOSE, _BREAKAWAY_OK = 0x2000, 0x800
_QUERY_LIMITED_INFORMATION: Final = 0x1000
_SET_INFORMATION, _POWER_THROTTLING, _EXECUTION_SPEED = 0x200, 4, 1
_SIMPLE_STRING: Final = 1
_SYSTEM_REQUIRED: Final = 1
_SESSION_ACTIVE: Final = 0
_DELETE, _SHARE_ALL, _OPEN_EXISTING, _SHARING_VIOLATION = 0x10000, 7, 3, 32
_THIS_PROCESS: Final = c_void_p(-1)


class _BasicLimits(ctypes.Structure):
    _fields_ = (
        ("times", c_uint64 * 2),
        ("flags", c_uint32),
        ("working_sets", c_size_t * 2),
        ("processes", c_uint32),
        ("affinity", c_size_t),
        ("classes", c_uint32 * 2),
    )


class _ExtendedLimits(ctypes.Structure):
    _fields_ = (("basic", _BasicLimits), ("transfers", c_uint64 * 6), ("memory", c_size_t * 4))


class _Reason(ctypes.Structure):
    _fields_ = (("version", c_uint32), ("flags", c_uint32), ("text", c_wchar_p), ("unused", c_size_t * 3))


class _Session(ctypes.Structure):
    _fields_ = (("id", c_uint32), ("station", c_wchar_p), ("state", c_uint32))


def _open_handle(function: str, *arguments: Any) -> c_void_p | None:
    call = ctypes.windll.kernel32[function]
    call.restype = c_void_p
    handle = call(*arguments)
    return None if handle in (None, _THIS_PROCESS.value) else c_void_p(handle)  # -1 also stands for a failure


def enter_new_job() -> None:
    """Put this process into a job whose processes are killed when it exits, and so closes the only handle."""
    if job := _open_handle("CreateJobObjectW", None, None):
        limits, kernel = _ExtendedLimits(_BasicLimits(flags=_KILL_ON_JOB_CLOSE | _BREAKAWAY_OK)), ctypes.windll.kernel32
        kernel.SetInformationJobObject(job, _EXTENDED_LIMIT_INFORMATION, ctypes.byref(limits), ctypes.sizeof(limits))
        kernel.AssignProcessToJobObject(job, _THIS_PROCESS)


def decline_throttling(pid: int) -> None:
    """Ask for the high quality of service, which includes the fast cores. Windows before 1709 ignores this."""
    if process := _open_handle("OpenProcess", _SET_INFORMATION, False, pid):
        state = (c_uint32 * 3)(1, _EXECUTION_SPEED, 0)  # the version, what the process controls, and what is on
        ctypes.windll.kernel32.SetProcessInformation(process, _POWER_THROTTLING, state, ctypes.sizeof(state))
        ctypes.windll.kernel32.CloseHandle(process)


def is_in_job(pid: int) -> bool:
    """Whether a process is known to belong to any job."""
    answer = ctypes.c_int()
    if process := _open_handle("OpenProcess", _QUERY_LIMITED_INFORMATION, False, pid):
        ctypes.windll.kernel32.IsProcessInJob(process, None, ctypes.byref(answer))
        ctypes.windll.kernel32.CloseHandle(process)
    return bool(answer.value)


def is_open(path: str, *, is_exclusive: bool) -> bool:
    """Whether a process has a file open. A lack of permission gives another error than that."""
    kernel = ctypes.WinDLL("kernel32", use_last_error=True)
    kernel.CreateFileW.restype = c_void_p
    handle = kernel.CreateFileW(path, _DELETE, _SHARE_ALL if is_exclusive else 0, None, _OPEN_EXISTING, 0, None)
    if handle == _THIS_PROCESS.value:  # -1 also stands for a failure
        return ctypes.get_last_error() == _SHARING_VIOLATION
    kernel.CloseHandle(c_void_p(handle))
    return False


@contextlib.contextmanager
def request_power(reason: str) -> Iterator[None]:
    """Keep the system awake. Unlike `SetThreadExecutionState`, a request does not belong to a thread."""
    with contextlib.ExitStack() as stack:
        if request := _open_handle("PowerCreateRequest", ctypes.byref(_Reason(0, _SIMPLE_STRING, reason))):
            stack.callback(ctypes.windll.kernel32.CloseHandle, request)
            if ctypes.windll.kernel32.PowerSetRequest(request, _SYSTEM_REQUIRED):
                stack.callback(ctypes.windll.kernel32.PowerClearRequest, request, _SYSTEM_REQUIRED)
        yield


def has_other_active_session() -> bool:
    """Whether a user is logged on and connected in another session than that of this process. Raises OSError."""
    own, count, sessions = c_uint32(), c_uint32(), ctypes.POINTER(_Session)()
    ctypes.windll.kernel32.ProcessIdToSessionId(os.getpid(), ctypes.byref(own))
    if not ctypes.windll.wtsapi32.WTSEnumerateSessionsW(None, 0, 1, ctypes.byref(sessions), ctypes.byref(count)):
        return False
    try:
        return any(session.state == _SESSION_ACTIVE and session.id != own.value for session in sessions[: count.value])
    finally:
        ctypes.windll.wtsapi32.WTSFreeMemory(sessions)
