"""Windows."""

import io
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path, PureWindowsPath
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NoReturn, TextIO

from meshwit.lazy import lazy_module
from meshwit.system.interface import OpenFile, OperatingSystem

assert sys.platform == "win32" or not TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes
    import glob
    import mmap
    import msvcrt
    import socket
    import subprocess
    import winreg

    import psutil

    from meshwit.system import windows_objects as _objects
    from meshwit.system.disks import name_order as _name_order
    from meshwit.system.disks import windows_handles as _handles
else:
    ctypes, mmap, msvcrt, socket = map(lazy_module, ("ctypes", "mmap", "msvcrt", "socket"))
    subprocess, winreg, psutil = map(lazy_module, ("subprocess", "winreg", "psutil"))
    glob, _objects = map(lazy_module, ("glob", "meshwit.system.windows_objects"))
    _name_order = lazy_module("meshwit.system.disks.name_order")
    _handles = lazy_module("meshwit.system.disks.windows_handles")

_LOCKED_BYTE: Final = 1 << 20
"""A locked byte cannot be read, so it is far past the content."""
_SIO_UDP_CONNRESET: Final = 0x9800000C
_TCP_MAXRT: Final = 5
_CPU_KEY: Final = r"HARDWARE\DESCRIPTION\System\CentralProcessor\0"


class Windows(OperatingSystem):
    """Windows 10 and later."""

    name, title = "windows", "Windows"
    opencl_library = "OpenCL.dll"
    venv_python = "Scripts/python.exe"
    permission_mask = 0o755  # Python reports every writable file as writable by all
    stored_mode_mask = 0o666
    shell_alters_arguments = True  # the runtime of Git's `sh` halves `\\`, and cuts an argument after 8,186 characters
    path_length_max = 259
    command_bytes_max = 32_000

    def version(self) -> str:
        # platform.version() queries WMI, which is slow.
        return ".".join(map(str, sys.getwindowsversion().platform_version))

    def cpu_model(self) -> str:
        with suppress(OSError), winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, _CPU_KEY) as key:
            return str(winreg.QueryValueEx(key, "ProcessorNameString")[0])
        return ""

    def input_idle_s(self) -> float | None:
        with suppress(OSError, AttributeError):
            if _objects.has_other_active_session():  # whose input is not reported
                return 0.0
            last = (ctypes.c_uint32 * 2)(8, 0)  # LASTINPUTINFO: its own size, then milliseconds
            if ctypes.windll.user32.GetLastInputInfo(ctypes.byref(last)):
                # Both counters wrap around after 49.7 days.
                return float((ctypes.windll.kernel32.GetTickCount() - last[1]) & 0xFFFFFFFF) / 1000
        return None

    def stay_awake(self) -> AbstractContextManager[object]:
        return _objects.request_power("A meshwit job is running")

    def contain_descendants(self) -> None:
        _objects.enter_new_job()

    def decline_throttling(self, pid: int | None = None) -> None:
        _objects.decline_throttling(os.getpid() if pid is None else pid)

    def start_persistent(self, command: Sequence[str], **options: Any) -> tuple[subprocess.Popen[Any], bool]:
        # OpenSSH keeps a session's processes in a job object, and kills them at logout.
        flags = options.get("creationflags", 0) | subprocess.CREATE_BREAKAWAY_FROM_JOB
        try:
            process = subprocess.Popen(command, **options | {"creationflags": flags})
        except PermissionError:
            process = subprocess.Popen(command, **options)
        return process, not ("SSH_CONNECTION" in os.environ and _objects.is_in_job(process.pid))

    def portable_search_path(self, search_path: str) -> str:
        # System32 has its own `convert`, `find`, `sort` and `timeout`; the Store's `python3` only offers a download.
        system = os.environ.get("SYSTEMROOT", r"C:\Windows")
        folders = [PureWindowsPath(folder) for folder in search_path.split(";") if folder]
        kept = (folder for folder in folders if not folder.is_relative_to(system) and not folder.match("WindowsApps"))
        return ";".join(map(str, kept))

    def restore_base_executable(self) -> None:
        # Python takes it from the command line, which names a venv's launcher. That would get the children's handles.
        if sys.prefix != sys.base_prefix and vars(sys).get("_base_executable") == sys.executable:
            vars(sys)["_base_executable"] = psutil.Process().exe()

    def python_options(
        self, environment: Mapping[str, str], *, detached: bool = True, venv: Path | None = None
    ) -> dict[str, Any]:
        # With DETACHED_PROCESS, each console program that the child starts would open a window.
        flags = subprocess.CREATE_NO_WINDOW | (subprocess.CREATE_NEW_PROCESS_GROUP if detached else 0)
        launcher, interpreter = sys.executable, getattr(sys, "_base_executable", sys.executable)
        # pythonw.exe has no console to pass on, so each program that it starts would open a window. Firewall rules
        # also name only one of the two.
        launcher, interpreter = _with_console(launcher), _with_console(interpreter)
        if venv is not None:
            launcher = interpreter = str(venv / self.venv_python)
            for line in (venv / "pyvenv.cfg").read_text(encoding="utf-8").splitlines():
                if line.startswith("home = "):
                    interpreter = os.path.join(line.removeprefix("home = "), "python.exe")
        if os.path.normcase(interpreter) == os.path.normcase(launcher) and (venv or launcher == sys.executable):
            return {"env": environment, "creationflags": flags}
        # The python.exe of a venv only launches the interpreter with this variable. multiprocessing skips it too.
        environment = {**environment, "__PYVENV_LAUNCHER__": launcher}
        return {"env": environment, "creationflags": flags, "executable": interpreter}

    def replace_process(self, command: Sequence[str]) -> NoReturn:
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, lambda _number, _frame: None)  # the console sends them to the child too
        # Without flags, the child shares this console.
        options: dict[str, Any] = self.python_options(os.environ) | {"creationflags": 0}
        os._exit(subprocess.call(command, **options))

    def end_group(self, pid: int, *, force: bool) -> None:
        with suppress(OSError):
            os.kill(pid, signal.SIGTERM)

    def map_memory(self, size: int) -> mmap.mmap:
        return mmap.mmap(-1, size, access=mmap.ACCESS_WRITE)

    def trim_heap(self) -> None:
        with suppress(OSError, AttributeError):
            ctypes.CDLL("ucrtbase")._heapmin()

    def preserved_folder(self) -> Path:
        """Its path is short, because a copy adds that of its original, and Windows allows 260 characters by default."""
        folder = Path(os.environ.get("LOCALAPPDATA") or self.cache_folder(), "meshwit-run")
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
        return folder

    def is_held(self, path: Path, *, is_exclusive: bool = False) -> bool:
        return _objects.is_open(str(path), is_exclusive=is_exclusive)

    def list_open_files(self, process: psutil.Process) -> list[OpenFile]:
        try:
            return list(map(OpenFile, _handles.list_paths(process.pid)))
        except OSError as reason:
            raise psutil.AccessDenied(process.pid, msg=str(reason)) from None

    def rename_exclusive(self, source: Path, target: Path) -> bool:
        source.rename(target)
        return True

    def try_lock(self, descriptor: int) -> bool:
        os.lseek(descriptor, _LOCKED_BYTE, os.SEEK_SET)
        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        except OSError:
            return False
        return True

    def portable_mode(self, status: os.stat_result, file: BinaryIO) -> int:
        start = file.read(4)
        file.seek(0)
        return status.st_mode & 0o777 | (0o111 if start.startswith((b"#!", b"\x7fELF")) else 0)

    def set_binary(self, descriptor: int) -> None:
        msvcrt.setmode(descriptor, os.O_BINARY)

    def prepare_listener(self, sock: socket.socket) -> None:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_EXCLUSIVEADDRUSE, 1)  # SO_REUSEADDR would share the port

    def prepare_datagrams(self, sock: socket.socket) -> None:
        report, size = ctypes.c_ulong(0), ctypes.c_ulong()
        ctypes.windll.ws2_32.WSAIoctl(
            ctypes.c_size_t(sock.fileno()),
            _SIO_UDP_CONNRESET,
            ctypes.byref(report),
            ctypes.sizeof(report),
            None,
            0,
            ctypes.byref(size),
            None,
            None,
        )

    def limit_retransmission(self, sock: socket.socket, seconds: int) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_MAXRT, seconds)

    def firewalls(self) -> list[str]:
        with suppress(OSError, psutil.Error):
            if psutil.win_service_get("mpssvc").status() == "running":
                return ["Windows"]
        return []

    def keyboard(self) -> AbstractContextManager[Callable[[float], str]]:
        return nullcontext(_read_key)

    def shell_line(self, words: Sequence[str]) -> str:
        return subprocess.list2cmdline(words)

    def expand_patterns(self, words: Sequence[str]) -> list[str]:
        if "MSYSTEM" in os.environ:  # Git's shell has left only quoted patterns
            return list(words)
        return [path for word in words for path in _matches(word) or [word]]

    def expand_home(self, word: str) -> str:
        return os.path.expanduser(word) if word[:2] in ("~/", "~\\") and "MSYSTEM" not in os.environ else word

    def prepare_output(self, stream: TextIO) -> None:
        # A console has UTF-8 already. Pipes and files get the ANSI code page, which lacks most characters.
        if isinstance(stream, io.TextIOWrapper) and not os.environ.get("PYTHONIOENCODING"):
            stream.reconfigure(encoding="utf-8")


def _with_console(python: str) -> str:
    folder, name = os.path.split(python)
    sibling = os.path.join(folder, "python" + name[len("pythonw") :])
    return sibling if name.lower().startswith("pythonw") and os.path.exists(sibling) else python


def _matches(pattern: str) -> list[str]:
    """Brackets are ordinary characters, as in the commands of Windows. The order is that in which NTFS lists names."""
    found = glob.glob(pattern.replace("[", "[[]"), recursive=True) if {"*", "?"} & set(pattern) else []
    return sorted(found, key=lambda path: list(map(_name_order.ntfs_key, PureWindowsPath(path).parts)))


def _read_key(timeout_s: float) -> str:
    until = time.monotonic() + timeout_s
    while not msvcrt.kbhit():
        if time.monotonic() > until:
            return ""
        time.sleep(0.05)
    return msvcrt.getwch()
