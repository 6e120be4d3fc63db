"""Starts a shared server once, however many launchers ask at the same time, and decides when it exits."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

_activity_notice = lazy_module("meshwit.client.connection.activity_notice")

EXIT_IDLE_S: Final = 1800.0


def start_server(address: str, module: str) -> None:
    """Have a module listen at the address. Without a peer, a plain file there records the time. Raises OSError."""
    family = SYSTEM.local_socket_family() or -1
    with (
        Path(address).with_name("lock").open("ab") as lock,
        socket.socket(family) as probe,
        socket.socket(family) as listener,
    ):
        while not SYSTEM.try_lock(lock.fileno()):
            time.sleep(0.01)
        if not probe.connect_ex(address):
            return
        Path(address).unlink(missing_ok=True)
        if not _activity_notice.first_running():
            Path(address).touch()
            return
        listener.bind(address)
        listener.listen(socket.SOMAXCONN)
        quiet = subprocess.DEVNULL
        subprocess.call(  # through a shell, so that killing this launcher's descendants spares it
            ["sh", "-c", '"$0" "$@" &', sys.executable, "-P", "-m", module, str(listener.fileno())],
            cwd=os.sep,
            stdin=quiet,
            stdout=quiet,
            stderr=quiet,
            pass_fds=[listener.fileno()],
            **SYSTEM.python_options(os.environ),
        )


def accept_launchers(listener: socket.socket) -> Iterator[socket.socket | None]:
    """Yield connections, and None for each idle second, until the peer has stopped or nobody has come for long."""
    listener.settimeout(1.0)
    used_at = time.monotonic()
    with listener:
        while True:
            try:
                yield listener.accept()[0]
                used_at = time.monotonic()
            except TimeoutError:
                if time.monotonic() - used_at > EXIT_IDLE_S or not _activity_notice.first_running():
                    return
                yield None
