"""Hands a command line, with its folder, variables, streams and signals, to a server that has meshwit loaded.

`meshwit exec`, `meshwit-cc` and the recipes of `meshwit make` start once per command, so this imports only modules that
are part of the interpreter. `client.launching.invocation` is the other end.

The launcher sends one byte with its standard streams, then its request, and then one byte for each signal. The server
acknowledges the request, and later answers with an exit status, or with a program that the launcher must become.
"""

import _socket
import marshal
import os
import sys
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
    from collections.abc import Callable, Mapping, Sequence
    from typing import Any, NoReturn
else:
    import _signal as signal

NO_PEER_S = 5.0
"""Time for which launchers do not look for a peer again."""
FORWARDED_SIGNALS = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")
_KEPT_DESCRIPTOR = 200
"""Far above those that scripts and make's jobserver use."""
_SETTINGS = ("MESHWIT_", "HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "TMPDIR")


def use_shared_server(module: str, arguments: Sequence[str], *, is_repeatable: bool = False) -> None:
    """Like `use_server`, with this user's instance of a module, which is started if a peer is running."""
    if not hasattr(_socket, "AF_UNIX") or "MESHWIT_IN_RUN" in os.environ:
        return
    try:
        use_server(address := _find_address(module), arguments, is_repeatable=is_repeatable)
        if not (os.path.isfile(address) and 0 <= time.time() - os.path.getmtime(address) < NO_PEER_S):
            __import__("meshwit.client.launching.server_start", fromlist=["_"]).start_server(address, module)
            use_server(address, arguments, is_repeatable=is_repeatable)
    except OSError:
        return
    except KeyboardInterrupt:
        exit_as(-signal.SIGINT)


def use_server(address: str, arguments: Sequence[str], *, is_repeatable: bool = False) -> None:
    """Let a server run a command. Returns only if none has accepted it, or if it `is_repeatable` and was lost."""
    restore_locale()
    connection: Any = _socket.socket(vars(_socket)["AF_UNIX"])
    try:
        if _submit(connection, address, arguments):
            _await_answer(connection)
    except OSError, EOFError:
        if not is_repeatable:
            print("meshwit: the process that was running this command has ended", file=sys.stderr)
            exit_as(255)
    finally:
        connection.close()


def _submit(connection: Any, address: str, arguments: Sequence[str]) -> bool:
    if connection.fileno() < 3:  # a standard stream is closed
        return False
    os.umask(umask := os.umask(0))
    streams = b"".join(descriptor.to_bytes(4, sys.byteorder) for descriptor in range(3))
    try:
        request = os.getpid(), os.getcwdb(), list(map(os.fsencode, arguments)), dict(vars(os)["environb"]), umask
        connection.connect(address)
        connection.sendmsg([b"\0"], [(_socket.SOL_SOCKET, vars(_socket)["SCM_RIGHTS"], streams)])
        send_frame(connection, request)
        return bool(connection.recv(1))
    except OSError:
        return False


def _await_answer(connection: Any) -> NoReturn:
    received = []

    def forward(number: int) -> None:
        received.append(number)
        try:
            connection.send(bytes([number]))
        except OSError:
            return

    caught = catch_signals(forward)
    answer = receive_frame(connection)
    if isinstance(answer, int):
        exit_as(answer)
    for number in caught:
        signal.signal(number, signal.SIG_DFL)
    if received:
        exit_as(-received[0])
    arguments, variables, keeps_connection = answer
    if keeps_connection:
        os.dup2(connection.fileno(), _KEPT_DESCRIPTOR)
    become(list(map(os.fsdecode, arguments)), {os.fsdecode(name): os.fsdecode(text) for name, text in variables})


def catch_signals(handle: Callable[[int], object]) -> list[int]:
    """Handle the forwarded signals, except those that are ignored, as under `nohup`. Returns their numbers."""
    numbers = [getattr(signal, name) for name in FORWARDED_SIGNALS if hasattr(signal, name)]
    caught = [number for number in numbers if signal.getsignal(number) != signal.SIG_IGN]
    for number in caught:
        signal.signal(number, lambda received, _: handle(received))
    return caught


def exit_as(status: int) -> NoReturn:
    """Exit with a code, or by the signal that a negative status names: a shell stops its loop only for the latter."""
    if status < 0 and hasattr(os, "fork"):
        limits = __import__("resource")
        limits.setrlimit(limits.RLIMIT_CORE, (0, 0))
        if -status != vars(signal)["SIGKILL"]:
            signal.signal(-status, signal.SIG_DFL)
        os.kill(os.getpid(), -status)
    os._exit(status if status >= 0 else 128 - status)


def become(arguments: Sequence[str], variables: Mapping[str, str]) -> NoReturn:
    """Replace this process by a program, as a shell's `exec` does."""
    try:
        if not hasattr(os, "fork"):  # Windows cannot replace a process
            sys.exit(__import__("subprocess").call(arguments, env=variables))
        for name in ("SIGPIPE", "SIGXFSZ"):  # Python ignores them
            signal.signal(getattr(signal, name), signal.SIG_DFL)
        if "/" in arguments[0]:
            os.execve(arguments[0], list(arguments), variables)
        os.execvpe(arguments[0], list(arguments), variables)
    except OSError as reason:
        if reason.errno == __import__("errno").ENOEXEC and hasattr(os, "fork"):  # a script without `#!`
            become(["/bin/sh", "-c", 'exec "$0" "$@"', *arguments], variables)
        print(f"meshwit: {arguments[0]}: {reason.strerror}", file=sys.stderr)
        exit_as(127 if isinstance(reason, FileNotFoundError) else 126)


def restore_locale() -> None:
    """In the C locale, Python exports `LC_CTYPE` at its start, which would change what programs such as `wc` print."""
    if os.environ.get("LC_CTYPE") in ("C.UTF-8", "C.utf8") and os.access("/proc/self/environ", os.R_OK):
        with open("/proc/self/environ", "rb") as file:
            _, was_set, rest = (b"\0" + file.read()).partition(b"\0LC_CTYPE=")
        del os.environ["LC_CTYPE"]
        if was_set:
            os.environ["LC_CTYPE"] = os.fsdecode(rest.partition(b"\0")[0])


def send_frame(connection: _socket.socket, message: Any) -> None:
    """Send a value of built-in types. Raises OSError."""
    data = marshal.dumps(message)
    connection.sendall(len(data).to_bytes(4) + data)


def receive_frame(connection: _socket.socket) -> Any:
    """The next value of `send_frame`. Raises OSError and EOFError."""
    return marshal.loads(_receive(connection, int.from_bytes(_receive(connection, 4))))


def _receive(connection: _socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (more := connection.recv(size - len(data))):
            raise EOFError
        data += more
    return data


def _find_address(module: str) -> str:
    """A socket in a folder that only this user can enter, named after all that its server cannot adopt."""
    user = vars(os)["geteuid"]()
    folder = os.path.join(os.environ.get("XDG_RUNTIME_DIR") or os.environ.get("TMPDIR") or "/tmp", f"meshwit-cc-{user}")
    os.makedirs(folder, 0o700, exist_ok=True)
    if (status := os.lstat(folder)).st_uid != user or status.st_mode & 0o077:
        raise PermissionError(folder)
    installation = sys.prefix, __file__, os.stat(__file__).st_ctime_ns
    groups = vars(os)["getegid"](), vars(os)["getgroups"]()
    namespaces = [os.readlink(link) for link in ("/proc/self/ns/mnt", "/proc/self/ns/net") if os.path.islink(link)]
    settings = sorted((name, os.environ[name]) for name in os.environ if name.startswith(_SETTINGS))
    key = ascii((module, installation, groups, namespaces, os.stat("/")[1:3], settings)).encode()
    return os.path.join(folder, f"{int.from_bytes(key) % (2**64 - 59):x}")  # `hashlib` is slow to import
