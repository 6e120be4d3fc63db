"""Gives a view its own `/dev/shm`, and notices when a task has meant the caller's.

Serving that folder would slow down all programs whose processes share memory. So it is an overlay of an empty tmpfs on
`MEMORY_PROBE`, a folder of the view in which the kernel looks up every new name. An attempt does not count if it finds
a name of the caller's there, or leaves a file behind.
"""

import os
import re
from typing import Final

from meshwit.system.mounting.device_paths import SHARED_MEMORY
from meshwit.workspace.file_view.queries import ViewFaultError, join_path
from meshwit.workspace.observations import ViewFaultKind
from meshwit.workspace.paths import display_path

MEMORY_PROBE: Final = b"/.meshwit-memory"
_OF_PROCESSES: Final = re.compile(
    r"sem\.|__KMP_|psm_|pymp?-|torch_\d+_\d|joblib_memmapping_|nccl-|cuda\.shm|rocm_smi_|lttng-"
)
"""Libraries keep these for their own processes."""


class PrivateMemory:
    """Owns a descriptor of the folder that holds what tasks have written to `/dev/shm`."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor, self._mount_points = descriptor, set(os.listdir(descriptor))

    def close(self) -> None:
        """Let the kernel free the memory."""
        os.close(self._descriptor)

    def find_leftover(self) -> bytes:
        """The path of a file that would never reach the caller; empty if there is none."""
        for name in os.listdir(self._descriptor):
            if name not in self._mount_points and not _OF_PROCESSES.match(name):
                return join_path(SHARED_MEMORY, os.fsencode(name))
        return b""


def is_memory_file(path: bytes) -> bool:
    """Whether a path is an entry of `/dev/shm` other than those that libraries keep for their processes."""
    folder, name = os.path.split(path)
    return folder == SHARED_MEMORY and not _OF_PROCESSES.match(os.fsdecode(name))


def describe_memory_use(path: bytes) -> ViewFaultError:
    """The error for an attempt that needs the caller's `/dev/shm`."""
    return ViewFaultError(ViewFaultKind.MEMORY, f"used {display_path(path)}, which is in the memory of one device")
