"""The operations that differ between operating systems, with a portable default where there is one."""

# ruff: noqa: B027 - a system without an optional facility inherits a method that does nothing

import os
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, NoReturn, TextIO

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import ctypes
    import mmap
    import platform
    import socket
    import subprocess
    import tempfile

    import platformdirs
    import psutil
else:
    ctypes, platform, platformdirs, psutil = map(lazy_module, ("ctypes", "platform", "platformdirs", "psutil"))
    subprocess, tempfile = map(lazy_module, ("subprocess", "tempfile"))


_peer_caches: dict[tuple[str | None, ...], str] = {}


def _read_folder_settings() -> tuple[str | None, ...]:
    return tuple(map(os.environ.get, ("MESHWIT_HOME", "MESHWIT_CACHE", "XDG_CACHE_HOME")))


class OpenFile(NamedTuple):
    """A file that a process has open. Its `mode` is as for `open`, and "w" where the system does not tell."""

    path: str
    mode: str = "w"


class Power(NamedTuple):
    """The power supply of a device.

    Attributes:
        battery: charge, 0 to 1; None without a battery.
        plugged_in: None if unknown; True without a battery.
    """

    battery: float | None
    plugged_in: bool | None


class Restriction(NamedTuple):
    """A setting of the system that hinders a peer, its consequence, and the remedy."""

    what: str
    why: str
    do: str


class OperatingSystem(ABC):
    """One operating system. Methods raise only what their docstrings name."""

    name: str = sys.platform
    """The value of `os` in requirements."""
    title: str = sys.platform
    """The name in messages."""
    python_platform: str = sys.platform
    """The value of `sys.platform`, which stored fingerprints and the tables of plugins use."""
    can_exec = False
    """A process can replace its program and keep its id."""
    can_poll_pipes = False
    """The event loop can watch pipes."""
    can_remove_open_files = False
    """A file can be removed or replaced while a process has it open."""
    can_bind_multicast_group = False
    has_lifeline = False
    """`die_when_closed` works."""
    lists_children = False
    """`children` works."""
    memory_folder: Path | None = None
    """A folder whose files are kept in memory."""
    file_mapping_options: Mapping[str, Any] = {}
    """Arguments for `mmap.mmap` that save a descriptor."""
    opencl_library = ""
    venv_python = "bin/python"
    """The interpreter within a virtual environment."""
    permission_mask = 0o777
    """The bits of `st_mode` that a file keeps on another device."""
    stored_mode_mask = 0o777
    """The bits of a mode that the system stores. Only they show whether a file has changed."""
    own_group_options: Mapping[str, Any] = {"start_new_session": True}
    """`Popen` arguments for a child that leads a process group and has no terminal; ignored on Windows."""
    posix_shells: tuple[str, ...] = ("sh",)
    """Shells for commands, best first. On Windows, `bash` would start another system."""
    shell_alters_arguments = False
    """The POSIX shell may not receive a command unchanged as an argument."""
    path_length_max: int | None = None
    """The longest path that all programs can use, if ordinary paths come near it."""
    command_bytes_max = 120_000
    """The longest command line that can start a program."""
    _last_umask = 0o077
    _umask_lock = threading.Lock()

    # Device

    def version(self) -> str:
        """The value of `os.version` in requirements."""
        return platform.release()

    def host_name(self) -> str:
        """The name of the device."""
        return platform.node()

    def node_name(self) -> str:
        """The name of the machine in its network, without the domain. Unlike `host_name`, it is always quick."""
        return os.environ.get("COMPUTERNAME", "").lower()

    def machine_id(self) -> str:
        """A name for this installation of the system that survives renaming it; empty if there is none."""
        return ""

    def has_locale(self, name: str) -> bool:
        """False if programs would ignore this value of `LANG`, and use ASCII."""
        return True

    def cpu_model(self) -> str:
        """The name of the CPU; empty if unknown."""
        return ""

    def allowed_cores(self) -> set[int] | None:
        """The numbers of the cores that this process may run on; None for all."""
        return None

    def core_quotas(self) -> list[float]:
        """The limits on the CPU time of this process, in cores."""
        return []

    def memory_limits(self) -> list[int]:
        """The limits on the memory of this process, in bytes."""
        return []

    def has_metal(self) -> bool:
        """Whether Apple's GPU interface is available."""
        return False

    def may_have_nvidia_driver(self) -> bool:
        """False if a quick check rules the driver out."""
        return True

    def power(self) -> Power:
        """The current state of the power supply."""
        try:
            found = psutil.sensors_battery()
        except Exception:  # psutil has no sensors here, or a driver returns invalid data
            return Power(None, None)
        if found is None:
            return Power(None, True)
        plugged = found.power_plugged
        return Power(charge_of(found.percent), None if plugged is None else bool(plugged))

    def input_idle_s(self) -> float | None:
        """Seconds since the last keyboard or mouse input; 0 while another user is at a screen; None if unknown."""
        return None

    def is_shutting_down(self) -> bool:
        """Whether the system is known to be ending all programs, in order to power off or restart."""
        return False

    def stay_awake(self) -> AbstractContextManager[object]:
        """Keep the device from sleeping for lack of input, if the system allows it. Any thread may end the block."""
        return nullcontext()

    def uptime_s(self) -> float:
        """A monotonic clock that also advances while the device sleeps."""
        return time.monotonic()

    def restrictions(self) -> list[Restriction]:
        """Settings that `meshwit doctor` warns about. May block for some seconds."""
        return []

    # Processes

    def restore_base_executable(self) -> None:
        """In a process started with `python_options`, let `multiprocessing` find the real interpreter."""

    def python_options(
        self, environment: Mapping[str, str], *, detached: bool = True, venv: Path | None = None
    ) -> dict[str, Any]:
        """`Popen` arguments for a command that starts with `sys.executable`, or with the `venv_python` of a `venv`.

        The child has no window, and its pid is the interpreter's. A `detached` child leads a process group, outlives
        the terminal, and does not receive its Ctrl-C.
        """
        return {"env": environment, "start_new_session": detached}

    def replace_process(self, command: Sequence[str]) -> NoReturn:
        """Run a command that starts with `sys.executable` in place of this program. Raises OSError.

        Without `can_exec`, this process stays as its parent, so that a terminal or service goes on waiting.
        """
        os.execv(sys.executable, list(command))

    def owner_ids(self) -> tuple[int, int]:
        """The effective user and group of this process; zeros where there are no such numbers."""
        if sys.platform == "win32":
            return 0, 0
        return os.geteuid(), os.getegid()

    def process_exists(self, pid: int) -> bool:
        """Whether any user has a process with this id."""
        return psutil.pid_exists(pid)

    def process_started_at(self, pid: int | None = None) -> float:
        """When a process, by default this one, started, in seconds since 1970. Raises psutil.Error."""
        return psutil.Process(pid).create_time()

    def children(self, pid: int) -> list[int]:
        """The children of a process, without a search through all processes. See `lists_children`."""
        return []

    def descendants(self, pid: int) -> list[psutil.Process]:
        """All processes below a running one."""
        if self.lists_children and not self.children(pid):  # saves a search through all processes
            return []
        try:
            return psutil.Process(pid).children(recursive=True)
        except psutil.Error:
            return []

    def list_open_files(self, process: psutil.Process) -> list[OpenFile]:
        """The regular files that a process has open. Raises psutil.Error."""
        return [OpenFile(file.path, getattr(file, "mode", "w")) for file in process.open_files()]

    @abstractmethod
    def end_group(self, pid: int, *, force: bool) -> None:
        """End a detached child and its process group. Without `force` they may clean up, if the system allows it."""

    def name_process(self, name: str) -> None:
        """Set what tools such as `top` call this process, since a forked one keeps its parent's command."""

    def kill_own_group(self) -> None:
        """Kill this process and its process group, if it leads one."""

    def die_when_closed(self, pipe: int, group: int = 0) -> None:
        """Have the kernel kill this or another process group when the far end of an unused pipe closes; -1 for none."""

    def guard_group(self, group: int) -> AbstractContextManager[None]:
        """Without `has_lifeline`, kill a process group if this process dies within the block. Raises OSError."""
        return nullcontext()

    def contain_descendants(self) -> None:
        """Where there are no process groups, make all that this process starts from now on end with it."""

    def decline_throttling(self, pid: int | None = None) -> None:
        """Keep the system from slowing a process, by default this one, because it has no visible window."""

    def start_persistent(self, command: Sequence[str], **options: Any) -> tuple[subprocess.Popen[Any], bool]:
        """Start a child with `Popen`. Also returns whether it can outlive the login session. Raises OSError."""
        return subprocess.Popen(command, **options), True

    def portable_search_path(self, search_path: str) -> str:
        """A `PATH` without the folders whose programs are unrelated to those of the same name on other systems."""
        return search_path

    def proportional_bytes(self, pid: int, *, anonymous: bool = False) -> int | None:
        """The memory of a process, with each shared page divided among its users. None if unknown.

        It takes some milliseconds per GiB. `anonymous` leaves out mapped files and shared memory.
        """
        return None

    def group_exists(self, group: int) -> bool:
        """Whether a process group has members; False where there are no groups."""
        return False

    def list_group(self, group: int) -> list[psutil.Process]:
        """The members of a process group; none where there are no groups."""
        return []

    def user_id(self) -> int:
        """The number of the user; 0 where users have none."""
        return 0

    # Memory

    @abstractmethod
    def map_memory(self, size: int) -> mmap.mmap:
        """Allocate private pages for a large buffer. Raises OSError."""

    def count_page_faults(self) -> int:
        """The page faults of all threads of this process so far; always 0 if they are unknown."""
        return 0

    def may_have_written(self, address: int, size: int) -> bool:
        """False if this part of a copy-on-write mapping is known to have only the pages of its file."""
        return True

    def use_one_arena(self) -> None:
        """Make all threads share one heap of the C library. Call it before threads start."""

    def trim_heap(self) -> None:
        """Return the free memory of the C library to the system."""

    # Files

    def cache_folder(self) -> Path:
        """The user's cache for meshwit. `MESHWIT_CACHE` moves it without moving those of other programs."""
        chosen = _peer_caches.get(_read_folder_settings()) or os.environ.get("MESHWIT_CACHE")
        return Path(chosen or platformdirs.user_cache_dir("meshwit", appauthor=False))

    def use_peer_cache(self, folder: str) -> None:
        """Use the cache of the running peer, which may have other variables. An empty name restores the default."""
        _peer_caches[_read_folder_settings()] = folder

    def temporary_folders(self) -> list[Path]:
        """The system's folders for temporary files, the usual one first."""
        return [Path(tempfile.gettempdir())]

    @abstractmethod
    def preserved_folder(self) -> Path:
        """A folder for temporary files that the system does not delete while they are in use, however old they are."""

    def is_in_memory(self, folder: Path) -> bool:
        """Whether the files of a folder are known to take memory instead of disk space."""
        return False

    def free_bytes(self, folder: Path) -> int:
        """Return how much this user can still write to a folder, according to the system. Raises OSError."""
        return int(lazy_module("shutil").disk_usage(folder).free)

    def is_on_network(self, folder: Path) -> bool:
        """Whether a folder is known to be on a disk that other machines may mount too."""
        return False

    def allows_programs(self, folder: Path) -> bool:
        """False if the disk of a folder is mounted so that its programs cannot run."""
        return True

    def hard_link(self, source: Path, name: Path) -> None:
        """Give a file a second name. Raises OSError, also if the system or the disk has no hard links."""
        os.link(source, name)

    def is_held(self, path: Path, *, is_exclusive: bool = False) -> bool:
        """Whether an open file cannot be replaced; with `is_exclusive`, whether it cannot even be renamed."""
        return False

    @abstractmethod
    def rename_exclusive(self, source: Path, target: Path) -> bool:
        """Rename a file atomically, unless the target exists. Returns False if the disk has no such operation.

        Raises:
            OSError: the target exists (FileExistsError), or is on another disk.
        """

    def open_unnamed(self, folder: Path) -> int | None:
        """Open a new file that has no name and vanishes with this process; None if that is not supported."""
        return None

    def name_file(self, descriptor: int, path: Path) -> bool:
        """Name a file of `open_unnamed`. Returns False if the disk refuses."""
        return False

    @abstractmethod
    def try_lock(self, descriptor: int) -> bool:
        """Lock a file until the descriptor is closed. Returns False if it is locked already. Raises OSError."""

    def open_folder(self, folder: Path) -> int | None:
        """A descriptor with which to lock or sync a folder; None if folders have none. Raises OSError."""
        return None

    def is_open_to_others(self, status: os.stat_result) -> bool:
        """Whether the mode of a file gives access to other users. Access control lists are not read."""
        return False

    def is_owned_by_user(self, status: os.stat_result) -> bool:
        """False if a file is known to belong to another user."""
        return True

    def portable_mode(self, status: os.stat_result, file: BinaryIO) -> int:
        """The permissions that a file, open at its start, should have on any system. Raises OSError."""
        return status.st_mode & 0o777

    def changed_at_ns(self, status: os.stat_result) -> int:
        """When a file last changed; if the system has one, by a timestamp that copying does not preserve."""
        return status.st_mtime_ns

    def umask(self) -> int:
        """The file mode mask of this process."""
        return self.poll_umask()

    def poll_umask(self) -> int:
        """Return the umask in a microsecond. Reading it sets it, so other threads briefly get the last known one."""
        with self._umask_lock:
            if (mask := os.umask(self._last_umask)) != self._last_umask:
                os.umask(mask)
            self._last_umask = mask
        return mask

    def open_files_max(self) -> int:
        """The number of descriptors that this process may have."""
        return 8192

    def set_binary(self, descriptor: int) -> None:
        """Turn off the translation of line endings."""

    def set_nonblocking(self, pipe: int) -> None:
        """Make reads and writes raise BlockingIOError instead of waiting. See `can_poll_pipes`."""

    def write_buffers(self, descriptor: int, buffers: Sequence[memoryview]) -> int:
        """Write the start of some buffers with one call. Returns the number of bytes written. Raises OSError."""
        return os.write(descriptor, buffers[0])

    def set_append(self, descriptor: int) -> None:
        """Make all writes go to the end of the file, also after it was truncated."""

    def drop_file_cache(self, descriptor: int) -> None:
        """Make the next reads of a file come from the disk."""

    # Network

    def local_socket_family(self) -> socket.AddressFamily | None:
        """The family of sockets whose address is a path; None if there is none."""
        return None

    @abstractmethod
    def prepare_listener(self, sock: socket.socket) -> None:
        """Let a restart bind the TCP port at once, without sharing it with other programs. Raises OSError."""

    def is_own_connection(self, client_port: int, port: int) -> bool:
        """False if a TCP connection over IPv4 loopback is not this user's; True if the system cannot show that."""
        return True

    def prepare_datagrams(self, sock: socket.socket) -> None:
        """Keep a UDP socket readable after it has sent to a closed port."""

    def limit_retransmission(self, sock: socket.socket, seconds: int) -> None:
        """Close a TCP connection whose data stays unacknowledged for `seconds`. Raises OSError."""

    def open_network_events(self) -> socket.socket | None:
        """A socket that receives a message when an interface, address or route changes, or None. Raises OSError."""
        return None

    def read_ack_age_s(self, sock: socket.socket) -> float | None:
        """Seconds since the other end of a TCP connection acknowledged anything; None if unknown. Raises OSError."""
        return None

    def bridge_ports(self, interface: str) -> list[str] | None:
        """The interfaces that a bridge connects; None if it is not known to be a bridge."""
        return None

    def firewalls(self) -> list[str]:
        """The names of the active firewalls that this user can see. May block for a second."""
        return []

    # Terminal and desktop

    @abstractmethod
    def keyboard(self) -> AbstractContextManager[Callable[[float], str]]:
        """Read single keys from a terminal on stdin. The function waits for some seconds, and returns a key or ""."""

    @abstractmethod
    def shell_line(self, words: Sequence[str]) -> str:
        """Quote and join arguments for the usual shell."""

    def expand_patterns(self, words: Sequence[str]) -> list[str]:
        """Replace arguments with `*` or `?` by the files that they match, where the shell has not done so."""
        return list(words)

    def expand_home(self, word: str) -> str:
        """Replace `~` at the start of an argument, where the shell has not done so."""
        return word

    def prepare_output(self, stream: TextIO) -> None:
        """Choose the encoding for stdout or stderr of a command."""

    def unbuffer_c_stdout(self) -> None:
        """Turn off the buffering of C's `stdout`, if the C library can be found."""

    def has_screen(self) -> bool:
        """Whether a graphical browser can open."""
        return True


def charge_of(percent: float) -> float:
    """A battery's reported percentage as a number from 0 to 1."""
    return min(1.0, max(0.0, percent / 100))


def can_load(library: str) -> bool:
    """Whether a shared library is installed."""
    try:
        ctypes.CDLL(library)
    except OSError:
        return False
    return True
