"""The system calls that a Linux sandbox may make, compiled by the system's libseccomp.

Calls that are not listed fail with ENOSYS, so libraries fall back to older ones, and new kernels add no way out. Among
them are those for mounts, namespaces, tracing, key rings, System V IPC, io_uring, and for memory and disk space that
the warden cannot see or that grow at once: `memfd_create` and `fallocate`.
"""

import ctypes
import errno
import os
import platform
import socket
from collections.abc import Iterable
from typing import Final

_ALLOWED: Final = """
    read readv pread64 preadv preadv2 write writev pwrite64 pwritev pwritev2 lseek sendfile splice tee copy_file_range
    open openat openat2 creat close close_range dup dup2 dup3 pipe pipe2 flock fsync fdatasync fadvise64 readahead
    stat lstat fstat newfstatat statx statfs fstatfs access faccessat faccessat2 readlink readlinkat getdents getdents64
    getcwd chdir fchdir umask mkdir mkdirat mknod mknodat rmdir unlink unlinkat rename renameat renameat2 link linkat
    symlink symlinkat truncate ftruncate
    brk mmap munmap mremap mprotect msync madvise mlock munlock membarrier mbind get_mempolicy set_mempolicy
    fork vfork execve execveat exit exit_group wait4 waitid set_tid_address set_robust_list rseq arch_prctl
    futex futex_waitv sched_yield sched_getaffinity sched_getparam sched_getscheduler sched_get_priority_min
    sched_get_priority_max getpriority getcpu getrlimit setrlimit getrusage times sysinfo uname getrandom capget
    getpid getppid gettid getpgrp getpgid getsid getuid geteuid getresuid getgid getegid getresgid getgroups
    setuid setreuid setresuid setgid setregid setresgid
    rt_sigaction rt_sigprocmask rt_sigreturn rt_sigsuspend rt_sigpending rt_sigtimedwait sigaltstack signalfd signalfd4
    restart_syscall pause alarm getitimer setitimer time gettimeofday nanosleep clock_gettime clock_getres
    clock_nanosleep timer_create timer_settime timer_gettime timer_getoverrun timer_delete
    timerfd_create timerfd_settime timerfd_gettime eventfd eventfd2
    poll ppoll select pselect6 epoll_create epoll_create1 epoll_ctl epoll_wait epoll_pwait epoll_pwait2
    sendto recvfrom sendmsg recvmsg shutdown getsockname getpeername getsockopt setsockopt
    chmod fchmod fchmodat utimensat setsid setpgid kill tkill tgkill
"""
_REFUSED: Final = {
    errno.EACCES: "socket bind connect",
    errno.EPERM: "chown lchown fchown fchownat",
    errno.EOPNOTSUPP: "fallocate getxattr lgetxattr fgetxattr setxattr lsetxattr fsetxattr listxattr llistxattr "
    "flistxattr removexattr lremovexattr fremovexattr",
}
_FIRST_ARGUMENTS: Final = {
    "prlimit64": (0,),  # this process
    "prctl": (1, 2, 3, 15, 16, 23, 36, 37, 38, 39),  # death signal, names, subreaper, no_new_privs, queries
}
_SECOND_ARGUMENTS: Final = {
    "fcntl": (0, 1, 2, 3, 4, 5, 6, 7, 36, 37, 38, 1030, 1031, 1032),  # no F_SETOWN, which sends signals, and no leases
    "ioctl": (0x5401, 0x802C542A, 0x540F, 0x5413, 0x541B, 0x5421, 0x5450, 0x5451),  # terminal queries and FIO* flags
}
_MACHINES: Final = ("x86_64", "aarch64")
"""The argument values above, and the structures in `broker`, are theirs."""
_NEW_NAMESPACES: Final = 0x7E020000
_ALLOW, _NOTIFY, _ERRNO = 0x7FFF0000, 0x7FC00000, 0x00050000
_MASKED_EQUAL: Final = 7
_INT: Final = 0xFFFFFFFF


class _Comparison(ctypes.Structure):
    _fields_ = (("arg", ctypes.c_uint), ("op", ctypes.c_int), ("mask", ctypes.c_uint64), ("value", ctypes.c_uint64))


class SeccompFilter:
    """The filter, with the `brokered` calls left to a listener. Raises OSError.

    Attributes:
        brokered: their names by number.
    """

    def __init__(self, brokered: Iterable[str] = (), *, is_pinned: bool = False) -> None:
        if platform.machine() not in _MACHINES or ctypes.sizeof(ctypes.c_long) != 8:
            raise OSError(f"it needs a 64-bit Python on {' or '.join(_MACHINES)}")
        self._library = ctypes.CDLL("libseccomp.so.2")
        self._library.seccomp_init.restype = ctypes.c_void_p
        self._context = ctypes.c_void_p(self._library.seccomp_init(_ERRNO | errno.ENOSYS))
        self.brokered = {self._number(name): name for name in brokered}
        for name in _ALLOWED.split():
            self._add(_NOTIFY if name in self.brokered.values() else _ALLOW, name)
        for code, names in _REFUSED.items():
            for name in names.split():
                self._add(_ERRNO | code, name)
        for index, allowed in enumerate((_FIRST_ARGUMENTS, _SECOND_ARGUMENTS)):
            for name, values in allowed.items():
                for value in values:
                    self._add(_ALLOW, name, (index, _INT, value))
        # Error number 0 reports success without effect; some thread libraries abort on a failure.
        self._add(_ERRNO if is_pinned else _ALLOW, "sched_setaffinity", (0, _INT, 0))
        self._add(_ALLOW, "clone", (0, _NEW_NAMESPACES, 0))
        for kind in (socket.SOCK_STREAM, socket.SOCK_SEQPACKET):  # a datagram pair could send to any named socket
            self._add(_ALLOW, "socketpair", (0, _INT, 1), (1, 0xF, kind))

    def export(self, descriptor: int) -> None:
        """Write the compiled filter."""
        _check_result(self._library.seccomp_export_bpf(self._context, descriptor))

    def load(self) -> int:
        """Apply the filter to this process; returns the listener."""
        _check_result(self._library.seccomp_load(self._context))
        return _check_result(self._library.seccomp_notify_fd(self._context))

    def _number(self, name: str) -> int:
        return int(self._library.seccomp_syscall_resolve_name(name.encode()))

    def _add(self, action: int, name: str, *masked: tuple[int, int, int]) -> None:
        if (number := self._number(name)) >= 0:  # otherwise this architecture or library lacks it
            tests = (_Comparison * len(masked))(*(_Comparison(at, _MASKED_EQUAL, *rest) for at, *rest in masked))
            _check_result(self._library.seccomp_rule_add_array(self._context, action, number, len(tests), tests))


def _check_result(result: int) -> int:
    if result < 0:
        raise OSError(-result, f"libseccomp: {os.strerror(-result)}")
    return result
