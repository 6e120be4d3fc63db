"""Saves `meshwit exec` its imports: `python -m meshwit.cli.exec_server DESCRIPTOR`.

For each launcher it forks a process, which takes over the launcher's state and runs the ordinary command.
"""

import gc
import importlib
import os
import socket
import sys
from typing import TYPE_CHECKING, Final

from meshwit.cli import app
from meshwit.client.launching.invocation import LaunchedInvocation
from meshwit.client.launching.server_start import accept_launchers

assert sys.platform == "linux" or not TYPE_CHECKING

COMMANDS_MAX: Final = 64
"""Further launchers wait. More would use up the connections of the control API."""
_PRELOADED: Final = (
    "meshwit.client.connection.control_client",
    "meshwit.client.executor.remote_streams",
    "meshwit.peer.jobs.queue.cluster_nodes",
    "meshwit.system.mounting.file_locks",
)


def serve(listener: socket.socket) -> None:
    """Accept launchers until it is time to exit."""
    app.load("exec")
    for name in _PRELOADED:
        importlib.import_module(name)
    gc.freeze()
    running = 0
    for connection in accept_launchers(listener):
        while running and os.waitpid(-1, 0 if running >= COMMANDS_MAX else os.WNOHANG)[0]:
            running -= 1
        if connection is None:
            continue
        running += 1
        with connection:
            if not os.fork():
                try:
                    listener.close()
                    _run(LaunchedInvocation(connection))
                finally:
                    os._exit(0)


def _run(invocation: LaunchedInvocation) -> None:
    invocation.adopt()
    try:
        app.main()
    except SystemExit as end:
        sys.stdout.flush()
        invocation.exit(int(end.code or 0))


if __name__ == "__main__":
    serve(socket.socket(fileno=int(sys.argv[1])))
