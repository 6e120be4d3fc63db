"""The fork server of a device, which has imported meshwit itself."""

import os
import socket
import sys
from functools import partial
from typing import TYPE_CHECKING

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.peer.forking.fork_server import ForkServer, OnDemand
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.software.keeper import SoftwareKeeper
from meshwit.workspace.file_view.software.link import SoftwareLink


def serve_device() -> int:
    """Serve the socket that is stdin; see `ForkServer.serve`. All descendants can reach the software keeper."""
    channel = socket.socket(fileno=os.dup(0))
    os.dup2(1, 0)  # the null device
    SoftwareLink.door, inside = socket.socketpair(type=socket.SOCK_SEQPACKET)
    return ForkServer(channel, service=OnDemand(inside, partial(_keep_software, inside))).serve()


def _keep_software(inside: socket.socket) -> None:
    assert SoftwareLink.door is not None
    SoftwareLink.door.close()
    SYSTEM.name_process("meshwit-mounts")
    SoftwareKeeper().serve(inside)
