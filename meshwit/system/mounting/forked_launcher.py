"""Moves a process that was forked within one view into a view of its own, without starting another program."""

import ctypes
import os
import socket
import struct
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher import ViewLauncher, _call, receive_message

DEVICE_ROOT: Final = b"/.meshwit-device"
"""Where the first view shows the device's own root folder, from which the second one takes its bind mounts."""
_CAPABILITIES_VERSION: Final = 0x20080522
_CAPABILITIES_BYTES: Final = 24


class ForkedLauncher(ViewLauncher):
    """Obeys the same commands until ("resume", folder), which is answered by ("resumed",)."""

    def __init__(self, channel: socket.socket) -> None:
        super().__init__(channel)
        self._has_resumed = False

    def serve(self) -> None:
        """Return once this process, which must have one thread, is in its view. Raises OSError if the server ends."""
        search_path = sys.path[:]
        while not self._has_resumed:
            self._handle_command(*receive_message(self._channel))
        sys.path[:] = search_path
        os.close(self._root)

    def _resume(self, folder: bytes) -> tuple[str]:
        # A new user namespace grants all capabilities. Only an `exec` would take them from an ordinary user.
        if os.geteuid():
            _call(
                "capset", struct.pack("Ii", _CAPABILITIES_VERSION, 0), ctypes.create_string_buffer(_CAPABILITIES_BYTES)
            )
        os.chdir(folder)
        self._has_resumed = True
        return ("resumed",)
