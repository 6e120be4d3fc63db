"""Starts programs whose root folder is a FUSE mount; see `launcher_client.build_command`.

It needs no privilege, because it enters a user namespace. The mount exists only in its own mount namespace, so it ends
with the last process there. Once the mount is its root, nothing can be imported any more. So it uses only the standard
library, which also makes it start quickly.

It obeys the process at the other end of a socket, which serves the mount:

    ("mount", user, group, folder, checks_modes)
                                                -> ("mounted",), with the descriptor of /dev/fuse
    ("clone", path)                             -> ("cloned",), with a descriptor of that folder of the mount
    ("examine", paths)                          -> ("examined",), once the kernel has their attributes
    ("attach", target), with such a descriptor  -> ("attached",)
    ("enter", [(source, target), ...])          -> ("entered",)
    ("cover", folder, lower, kept)              -> ("covered",), with a descriptor; see `LauncherLink.cover`
    ("intercept", kinds)                        -> ("intercepting",), with a descriptor for `intercepted_calls`
    ("watch", whether)                          -> ("watching",); see `_watch`
    ("spawn", arguments, folder, variables, umask), with descriptors
                                                -> ("started", pid), then ("ended", code, has_descendants, has_sigill)
    ("release", pid)                            -> nothing; see `_release`
    ("count",)                                  -> ("descendants", whether any are left)
    ("measure",)                                -> ("measured", the CPU seconds of all ended programs)
    ("clear",)                                  -> ("cleared",), once they are killed
    ("exec", arguments, folder, variables)      -> nothing

Any of them may be answered by ("failed", errno, what).
"""

import contextlib
import ctypes
import errno
import marshal
import os
import resource
import select
import signal
import socket
import struct
import sys
from collections.abc import Mapping, Sequence

TYPE_CHECKING = False  # `typing` takes longer to import than all the rest
if TYPE_CHECKING:
    from typing import Any

assert sys.platform == "linux" or not TYPE_CHECKING

SYNC_S = 1.0
"""Output that a running program has written reaches the server within this time, even if it keeps the file open."""
_CLONE_NEWNS, _CLONE_NEWUSER = 0x20000, 0x10000000
_MS_NOSUID_NODEV, _MS_RBIND, _MNT_DETACH = 6, 0x5000, 2
_PR_SET_CHILD_SUBREAPER, _PR_SET_NO_NEW_PRIVS = 36, 38
_PIVOT_ROOT = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "armv7l": 218, "i686": 217}
"""Numbers of the system call, which only some C libraries wrap."""
CONNECT = {"x86_64": 42, "aarch64": 203}
MOVES = {"x86_64": ((82, 86), (264, 265, 316)), "aarch64": ((), (37, 38, 276))}
"""The numbers of `rename` and `link`, and of their variants that take folder descriptors."""
ACCESSES = {"x86_64": {21: 1, 269: 2, 439: 2}, "aarch64": {48: 2, 439: 2}}
"""The numbers of `access` and its variants, each with the place of its mode among the arguments."""
FLOCK = {"x86_64": 73, "aarch64": 32}
FCNTL = {"x86_64": 72, "aarch64": 25}
LOCK_COMMANDS = {6: False, 7: True, 37: False, 38: True}
"""F_SETLK, F_SETLKW and their variants for open file descriptions, each with whether it waits."""
OPENS = {"x86_64": {2: 1, 257: 2}, "aarch64": {56: 2}}
"""The numbers of `open` and `openat`, each with the place of its flags among the arguments."""
MKDIRS = {"x86_64": {83: 1, 258: 2}, "aarch64": {34: 2}}
"""The same for `mkdir` and `mkdirat`, and their modes."""
EXECVE = {"x86_64": 59, "aarch64": 221}
CONNECTIONS, CHANGES, CREATIONS, PROGRAMS, TRACES = 1, 2, 4, 8, 16
"""The kinds of calls that can be intercepted; see `_build_filter`."""
MMAP = {"x86_64": 9, "aarch64": 222}
_PROT_WRITE, _MAP_SHARED, _MAP_ANONYMOUS = 2, 1, 0x20
_OPEN_TREE, _MOVE_MOUNT, _AT_FDCWD, _OPEN_TREE_CLONE, _MOVE_MOUNT_F_EMPTY_PATH = 428, 429, -100, 1, 4
"""These calls have the same numbers on all processors, and exist from Linux 5.2 on."""
_SECCOMP = {"x86_64": (317, 101, 0xC000003E), "aarch64": (277, 117, 0xC00000B7)}
"""The numbers of `seccomp` and `ptrace`, and of the architecture."""
_O_PATH = 0o10000000
"""See `linux_constants`, which this program cannot import."""
_DESCRIPTORS_MAX = 32
_PTRACE_CONT, _PTRACE_SEIZE, _PTRACE_LISTEN, _TRACE_FORKS, _EVENT_STOP = 7, 0x4206, 0x4208, 6, 128
PTRACE_TRACEME, _PTRACE_ATTACH, _PTRACE_DETACH, _PTRACE_INTERRUPT = 0, 16, 17, 0x4207
_WAIT_FOR_ALL = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


def send_message(channel: socket.socket, message: tuple[Any, ...], descriptors: Sequence[int] = ()) -> None:
    """Send a message, and with it copies of these descriptors. Raises OSError."""
    data = marshal.dumps(message, 4)
    data = len(data).to_bytes(4, "little") + data
    sent = socket.send_fds(channel, [data], descriptors) if descriptors else 0
    if sent < len(data):
        channel.sendall(data[sent:])


def receive_message(channel: socket.socket) -> tuple[tuple[Any, ...], list[int]]:
    """The next message, and the descriptors that came with it. Raises OSError."""
    head, descriptors, _, _ = socket.recv_fds(channel, 4, _DESCRIPTORS_MAX)
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    size, data = int.from_bytes(head, "little"), bytearray()
    while len(data) < size and (more := channel.recv(size - len(data))):
        data += more
    if not data or len(data) < size:
        raise ConnectionResetError(errno.ECONNRESET, "the other process of the view has ended")
    return marshal.loads(data), descriptors


def _call(name: str, *arguments: object) -> int:
    if (result := getattr(_libc, name)(*arguments)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)
    return int(result)


class ViewLauncher:
    """Turns this process, which must have one thread, into the launcher."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel, self._folder = channel, b""
        self._running = 0
        self._root = -1
        self._releasing: set[int] = set()
        self._is_watching = self._has_sigill = False

    def serve(self) -> None:
        """Obey until the socket is closed."""
        wake, waker = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        # Python writes to the wakeup descriptor only for signals that have a handler.
        signal.signal(signal.SIGCHLD, lambda *_: None)
        with contextlib.suppress(ConnectionError):
            while True:
                ready = select.select([self._channel.fileno(), wake], [], [], SYNC_S if self._running else None)[0]
                if wake in ready:
                    os.read(wake, 4096)
                    self._reap()
                elif ready:
                    self._handle_command(*receive_message(self._channel))
                else:
                    _libc.syncfs(self._root)
        self._clear()
        os.access("/proc", os.W_OK)  # this wakes `answer_calls`, which the kernel does only from Linux 6.11 on

    def _handle_command(self, message: tuple[Any, ...], descriptors: list[int]) -> None:
        action, *arguments = message
        try:
            reply = getattr(self, f"_{action}")(*arguments, *([descriptors] if descriptors else ()))
        except ConnectionError:
            raise
        except OSError as reason:
            reply = "failed", reason.errno, os.fsdecode(reason.filename or action)
        except ValueError:  # a null byte
            reply = "failed", errno.EINVAL, action
        for descriptor in descriptors:
            os.close(descriptor)
        if reply:
            send_message(self._channel, reply)

    def _mount(self, user: int, group: int, folder: bytes, checks_modes: bool = False) -> None:
        # Without privileges, a process may map only its own ids, and its group only after denying `setgroups`.
        maps = {"setgroups": "deny", "uid_map": f"{user} {os.geteuid()} 1", "gid_map": f"{group} {os.getegid()} 1"}
        _call("unshare", _CLONE_NEWUSER | _CLONE_NEWNS)
        for name, text in maps.items():
            with open(f"/proc/self/{name}", "wb", buffering=0) as file:
                file.write(text.encode())
        with open("/dev/fuse", "r+b", buffering=0) as device:  # it must be opened within the namespace
            options = f"fd={device.fileno()},rootmode=40000,user_id={user},group_id={group}".encode()
            options += b",default_permissions" if checks_modes else b""
            _call("mount", b"meshwit", folder, b"fuse.meshwit", ctypes.c_ulong(_MS_NOSUID_NODEV), options)
            self._folder = folder
            send_message(self._channel, ("mounted",), [device.fileno()])

    def _clone(self, path: bytes) -> None:
        """Hand out a mount that is attached nowhere. Unlike a bind mount, it can cross into another namespace."""
        flags = _OPEN_TREE_CLONE | os.O_CLOEXEC
        tree = _call("syscall", ctypes.c_long(_OPEN_TREE), ctypes.c_long(_AT_FDCWD), self._folder + path, flags)
        send_message(self._channel, ("cloned",), [tree])
        os.close(tree)

    def _examine(self, paths: Sequence[bytes]) -> tuple[str]:
        for path in paths:
            with contextlib.suppress(OSError):
                os.lstat(self._folder + path)
        return ("examined",)

    def _attach(self, target: bytes, descriptors: Sequence[int]) -> tuple[str]:
        place = ctypes.c_long(_AT_FDCWD), self._folder + target
        _call("syscall", ctypes.c_long(_MOVE_MOUNT), descriptors[0], b"", *place, _MOVE_MOUNT_F_EMPTY_PATH)
        return ("attached",)

    def _enter(self, binds: Sequence[tuple[bytes, bytes]]) -> tuple[str]:
        for source, target in binds:
            _call("mount", source, self._folder + target, None, ctypes.c_ulong(_MS_RBIND), None)
        os.chdir(self._folder)
        # With "." twice, the old root is stacked on the new one, and needs no folder of its own; see pivot_root(2).
        if hasattr(_libc, "pivot_root"):
            _call("pivot_root", b".", b".")
        else:
            _call("syscall", ctypes.c_long(_PIVOT_ROOT.get(os.uname().machine, -1)), b".", b".")
        _call("umount2", b".", _MNT_DETACH)
        os.chdir("/")
        # From here on, an import would find the caller's files instead of this Python's.
        sys.path.clear()
        self._root = os.open("/", os.O_RDONLY | os.O_DIRECTORY)
        return ("entered",)

    def _cover(self, folder: bytes, lower: bytes, kept: Sequence[bytes]) -> None:
        """Mount an empty overlay on a folder; see `LauncherLink.cover`.

        Overlays in user namespaces need Linux 5.11. A failure leaves the folder as it was.
        """
        with contextlib.ExitStack() as descriptors, contextlib.ExitStack() as mounts:

            def hold(path: bytes, flags: int) -> int:
                descriptors.callback(os.close, descriptor := os.open(path, flags))
                return descriptor

            def mount(kind: bytes, options: bytes) -> None:
                _call("mount", kind, folder, kind, ctypes.c_ulong(_MS_NOSUID_NODEV), options)
                mounts.callback(_call, "umount2", folder, _MNT_DETACH)

            # The new mounts hide these paths, but a descriptor still reaches them.
            sources = {path: b"/proc/self/fd/%d" % hold(path, _O_PATH) for path in kept}
            mount(b"tmpfs", b"")
            os.mkdir(upper := folder + b"/upper")
            os.mkdir(work := folder + b"/work")
            written = hold(upper, os.O_RDONLY)
            mount(b"overlay", b"userxattr,lowerdir=%s,upperdir=%s,workdir=%s" % (lower, upper, work))
            for path, source in sources.items():
                os.makedirs(path if os.path.isdir(source) else os.path.dirname(path), exist_ok=True)
                if not os.path.exists(path):
                    os.mknod(path)
                _call("mount", source, path, None, ctypes.c_ulong(_MS_RBIND), None)
            mounts.pop_all()
            send_message(self._channel, ("covered",), [written])

    def _intercept(self, kinds: int) -> None:
        listener = install_filter(kinds | (TRACES if self._is_watching else 0))
        send_message(self._channel, ("intercepting",), [listener])
        os.close(listener)

    def _watch(self, is_watching: bool) -> tuple[str]:
        """Trace further programs, to learn if any of their processes dies of SIGILL: a pipeline would hide that."""
        self._is_watching = is_watching
        return ("watching",)

    def _release(self, pid: int) -> None:
        """Stop tracing a process, so that a debugger can. It must be stopped for that, so `_reap` does the rest."""
        if _libc.ptrace(_PTRACE_INTERRUPT, pid, None, None) == 0:
            self._releasing.add(pid)

    def _spawn(
        self,
        arguments: Sequence[bytes],
        folder: bytes,
        variables: Mapping[bytes, bytes],
        umask: int,
        descriptors: Sequence[int],
    ) -> tuple[str, int]:
        # Orphans then become children of this process, where `_reap` and `_clear` find them.
        _call("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        os.umask(umask)
        for descriptor in descriptors[3:]:
            os.set_inheritable(descriptor, True)
        os.chdir(folder)
        self._has_sigill = False
        try:
            self._running = _start_session(arguments, variables, descriptors[:3], is_traced=self._is_watching)
        finally:
            os.chdir("/")
        return "started", self._running

    def _exec(self, arguments: Sequence[bytes], folder: bytes, variables: Mapping[bytes, bytes]) -> None:
        os.chdir(folder)
        os.execve(arguments[0], list(arguments), variables)

    def _reap(self) -> bool:
        """Collect ended children, resume traced ones, and report the program's end. Returns whether any are left."""
        code, has_children = None, True
        try:
            while (event := os.waitpid(-1, os.WNOHANG | _WAIT_FOR_ALL))[0]:
                pid, status = event
                is_released = pid in self._releasing
                self._releasing.discard(pid)
                if os.WIFSTOPPED(status):
                    _resume(pid, status, is_released=is_released)
                    continue
                self._has_sigill |= os.WIFSIGNALED(status) and os.WTERMSIG(status) == signal.SIGILL
                if pid == self._running:
                    code, self._running = os.waitstatus_to_exitcode(status), 0
        except ChildProcessError:
            has_children = False
        if code is not None:
            send_message(self._channel, ("ended", code, has_children, self._has_sigill))
        return has_children

    def _count(self) -> tuple[str, bool]:
        return "descendants", self._reap()

    def _measure(self) -> tuple[str, float]:
        used = resource.getrusage(resource.RUSAGE_CHILDREN)
        return "measured", used.ru_utime + used.ru_stime

    def _clear(self) -> tuple[str]:
        """Kill all descendants.

        Orphans become children of this process, so killing children until none is left reaches all descendants.
        """
        with contextlib.suppress(ChildProcessError):
            while True:
                while os.waitpid(-1, os.WNOHANG | _WAIT_FOR_ALL)[0]:
                    pass
                for pid in _list_children():
                    os.kill(pid, signal.SIGKILL)
                select.select([], [], [], 0.002)
        self._running = 0
        return ("cleared",)


def install_filter(kinds: int) -> int:
    """Have these kinds of calls wait for a server, in this thread and all that it starts. Raises OSError.

    Returns the descriptor for `intercepted_calls`. Before Linux 5.5, a server could not let a call continue.
    """
    system = os.uname()
    version = [int(part) for part in system.release.replace("-", ".").split(".")[:2] if part.isdigit()]
    if system.machine not in _SECCOMP or version < [5, 5]:
        raise OSError(errno.ENOSYS, "")
    steps = _build_filter(system.machine, kinds)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    set_filter, with_listener_at_full_speed, waits_killably = 1, 12, 32
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    # From Linux 5.19 on, a signal need not interrupt a call that the server has begun to answer.
    # But `_release` must be able to interrupt one.
    flags = with_listener_at_full_speed | (waits_killably if version >= [5, 19] and not kinds & TRACES else 0)
    return _call("syscall", ctypes.c_long(_SECCOMP[system.machine][0]), set_filter, flags, program)


def sync_mount(descriptor: int) -> None:
    """Write out the buffered changes of the mount that has this file. Raises OSError."""
    _call("syncfs", descriptor)


def forgo_privileges() -> None:
    """Keep this thread and all that it starts from gaining privileges. An ordinary user needs that for a filter."""
    _call("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def _build_filter(machine: str, kinds: int) -> list[tuple[int, int, int, int]]:
    """Build a BPF program that selects the calls which wait for the server.

    `CONNECTIONS` come with the calls that take locks. `CHANGES` are those that move a file, map it for writing, or ask
    whether it is writable. `CREATIONS` make a folder, or open a file exclusively or to append. `PROGRAMS` start one,
    and `TRACES` begin to trace a process.

    A step is an operation, the steps to skip if its test holds, those to skip otherwise, and an operand.
    """
    _, ptrace, arch = _SECCOMP[machine]
    load, compare, test_bits = 0x20, 0x15, 0x45
    number_at, arch_at, first_argument_at = 0, 4, 16
    notify, allow = (6, 0, 0, 0x7FC00000), (6, 0, 0, 0x7FFF0000)
    steps = [(load, 0, 0, arch_at), (compare, 1, 0, arch), allow, (load, 0, 0, number_at)]
    (plain_moves, relative_moves), changes = MOVES[machine], kinds & CHANGES
    always = {
        CONNECTIONS: (CONNECT[machine], FLOCK[machine]),
        CHANGES: (*plain_moves, *relative_moves),
        CREATIONS: tuple(MKDIRS[machine]),
        PROGRAMS: (EXECVE[machine],),
    }
    for number in (number for kind, numbers in always.items() if kinds & kind for number in numbers):
        steps += [(compare, 0, 1, number), notify]
    if kinds & CONNECTIONS:
        steps += [(compare, 0, 2 * len(LOCK_COMMANDS) + 2, FCNTL[machine]), (load, 0, 0, first_argument_at + 8)]
        steps += [*(step for command in LOCK_COMMANDS for step in ((compare, 0, 1, command), notify)), allow]
    noted_flags = os.O_APPEND | os.O_EXCL
    for number, place in OPENS[machine].items() if kinds & CREATIONS else ():
        steps += [(compare, 0, 4, number), (load, 0, 0, first_argument_at + 8 * place), (test_bits, 0, 1, noted_flags)]
        steps += [notify, allow]
    for number, place in ACCESSES[machine].items() if changes else ():
        steps += [(compare, 0, 4, number), (load, 0, 0, first_argument_at + 8 * place), (test_bits, 0, 1, os.W_OK)]
        steps += [notify, allow]
    if changes:
        steps += [(compare, 0, 7, MMAP[machine]), (load, 0, 0, first_argument_at + 16), (test_bits, 0, 4, _PROT_WRITE)]
        steps += [(load, 0, 0, first_argument_at + 24), (test_bits, 0, 2, _MAP_SHARED)]
        steps += [(test_bits, 1, 0, _MAP_ANONYMOUS), notify, allow]
    if kinds & TRACES:
        steps += [(compare, 1, 0, ptrace), allow, (load, 0, 0, first_argument_at)]
        for request in (PTRACE_TRACEME, _PTRACE_ATTACH, _PTRACE_SEIZE):
            steps += [(compare, 0, 1, request), notify]
    return [*steps, allow]


def _start_session(
    arguments: Sequence[bytes], variables: Mapping[bytes, bytes], streams: Sequence[int], *, is_traced: bool
) -> int:
    """Start a program in a new session, and return its process id.

    Only signals and forks stop a traced process. Where tracing is forbidden, it simply runs.
    """
    # An ignored signal stays so across `exec`. Python ignores the last two, and a background process may the others.
    ignored = signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGPIPE, signal.SIGXFSZ
    if not is_traced:
        with contextlib.suppress(NotImplementedError):  # Pythons built for old C libraries, such as conda's, must fork
            return os.posix_spawn(
                arguments[0],
                list(arguments),
                variables,
                file_actions=[(os.POSIX_SPAWN_DUP2, descriptor, place) for place, descriptor in enumerate(streams)],
                setsid=True,
                setsigdef=ignored,
            )
    (go, ready), (started, starting) = os.pipe(), os.pipe()
    if not (pid := os.fork()):
        try:
            os.setsid()
            for place, descriptor in enumerate(streams):
                os.dup2(descriptor, place)
            for number in ignored:
                signal.signal(number, signal.SIG_DFL)
            os.close(starting)
            # The program must not start before it is traced, or its first children would be missed.
            os.read(go, 1)
            os.execve(arguments[0], list(arguments), variables)
        finally:
            os._exit(127)
    os.close(starting)
    os.read(started, 1)  # it has its session, by which it is killed
    if is_traced:
        _libc.ptrace(_PTRACE_SEIZE, pid, None, ctypes.c_void_p(_TRACE_FORKS))
    os.write(ready, b"!")
    for descriptor in (go, ready, started):
        os.close(descriptor)
    return pid


def _resume(pid: int, status: int, *, is_released: bool) -> None:
    """Let a traced process continue as it would have; see ptrace(2)."""
    event, number = status >> 16, os.WSTOPSIG(status)
    is_suspended = event == _EVENT_STOP and number != signal.SIGTRAP
    request = _PTRACE_LISTEN if is_suspended else _PTRACE_CONT
    _libc.ptrace(_PTRACE_DETACH if is_released else request, pid, None, ctypes.c_void_p(0 if event else number))


def _list_children() -> list[int]:
    children = []
    with contextlib.suppress(OSError), open(f"/proc/self/task/{os.getpid()}/children", "rb") as file:
        return list(map(int, file.read().split()))
    # Only kernels with CONFIG_PROC_CHILDREN have that file.
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as file:
            if int(file.read().rpartition(b")")[2].split()[1]) == os.getpid():
                children.append(int(name))
    return children


def main(descriptor: int) -> None:
    """Obey the process at the other end of a socket."""
    os.set_inheritable(descriptor, False)
    ViewLauncher(socket.socket(fileno=descriptor)).serve()
