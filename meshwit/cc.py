"""`meshwit-cc COMPILER ARGUMENT...`: compiles on the mesh, or else runs the compiler here.

A build starts it once per file, so it imports only modules that are part of the interpreter. `client.builds.server`
does the work.
"""

import _socket
import marshal
import os
import sys
import time

USAGE = 'usage: meshwit-cc COMPILER ARGUMENT...\n\nCompile on all devices: make -j20 CC="meshwit-cc gcc"'
NO_PEER_S = 5.0
"""Time for which launchers do not look for a peer again."""


def main() -> None:
    """Run the command in `sys.argv`."""
    command = sys.argv[1:]
    if not command or command[0].startswith("-"):
        print(USAGE)
        sys.exit(0 if command in (["--help"], ["-h"]) else 2)
    try:
        if "-c" in command and hasattr(_socket, "AF_UNIX") and "MESHWIT_IN_RUN" not in os.environ:
            _compile_on_mesh(command)
    except (OSError, EOFError, ValueError):
        pass
    except KeyboardInterrupt:
        sys.exit(130)
    try:
        if not hasattr(os, "fork"):  # Windows cannot replace a process
            sys.exit(__import__("subprocess").call(command))
        os.execvp(command[0], command)
    except OSError as reason:
        print(f"meshwit-cc: {command[0]}: {reason.strerror}", file=sys.stderr)
        sys.exit(127)


def _compile_on_mesh(command: list[str]) -> None:
    """Exit if the mesh compiles the file."""
    connection, address = _socket.socket(vars(_socket)["AF_UNIX"]), _address()
    if connection.connect_ex(address):
        if os.path.isfile(address) and 0 <= time.time() - os.path.getmtime(address) < NO_PEER_S:
            return
        __import__("meshwit.client.launching.server_start", fromlist=["_"]).start_server(
            address, "meshwit.client.builds.server"
        )
        connection.connect(address)
    connection.sendall(marshal.dumps((os.getcwd(), command, dict(os.environ))))
    connection.shutdown(_socket.SHUT_WR)
    if answer := marshal.loads(b"".join(iter(lambda: connection.recv(1 << 20), b""))):
        output, content, warnings = answer
        part = f"{output}.{os.getpid()}.part"
        try:
            with open(part, "wb") as file:
                file.write(content)
            os.replace(part, output)
        finally:
            if os.path.exists(part):
                os.unlink(part)
        sys.stderr.buffer.write(warnings)
        sys.stderr.flush()
        os._exit(0)


def _address() -> str:
    """A socket in a folder that only this user can enter, named after the settings of its server."""
    user = vars(os)["geteuid"]()
    folder = os.path.join(os.environ.get("XDG_RUNTIME_DIR") or os.environ.get("TMPDIR") or "/tmp", f"meshwit-cc-{user}")
    os.makedirs(folder, 0o700, exist_ok=True)
    if (status := os.lstat(folder)).st_uid != user or status.st_mode & 0o077:
        raise PermissionError(folder)
    settings = [sys.prefix, *map(os.environ.get, ("MESHWIT_HOME", "HOME", "MESHWIT_CC_REQUIRES"))]
    return os.path.join(folder, f"{hash(int.from_bytes(ascii(settings).encode())):x}")
