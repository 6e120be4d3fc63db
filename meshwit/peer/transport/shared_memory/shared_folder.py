"""The folder in which a peer shares memory with others of its user and device. Adapter.

Only this user can enter it, and it holds a secret. A folder named by another peer is accepted only if it is in a place
for such folders, belongs to this user and is closed to all others. So no peer can make this one read any other file.
"""

import contextlib
import os
import secrets
import stat
import tempfile
from pathlib import Path
from typing import Final

from meshwit.peer.exec.shared_directory import NAME, ProcessDirectory, memory_root, sweep
from meshwit.peer.transport.shared_memory.messages import SECRET_BYTES
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor

_SECRET: Final = "secret"
_FLAGS: Final[int] = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)


class OwnFolder:
    """The folder of this process. It is removed with the process; if that is killed, by the next sweep. Raises OSError.

    Attributes:
        path: of the folder.
        secret: stored in it.
    """

    def __init__(self, root: Path | None = None) -> None:
        self._directory = ProcessDirectory(root or memory_root())
        self.path = self._directory.path
        self.secret = secrets.token_bytes(SECRET_BYTES)
        handle = open_descriptor(self.path / _SECRET, os.O_CREAT | os.O_EXCL | os.O_WRONLY | _FLAGS)
        with os.fdopen(handle, "wb") as file:
            file.write(self.secret)

    def close(self) -> None:
        """Removes the folder; segments that others have mapped stay valid for them."""
        self._directory.remove()


def find(name: str) -> tuple[Path, bytes] | None:
    """The folder of that name by another process of this user and device, and its secret; None if there is none.
    Blocks; never raises."""
    if NAME.fullmatch(name) is None:
        return None
    for root in {SYSTEM.memory_folder or memory_root(), Path(tempfile.gettempdir())}:
        with contextlib.suppress(OSError):
            path = root / name
            if not _is_private(path.lstat()):
                continue
            with os.fdopen(open_descriptor(path / _SECRET, os.O_RDONLY | _FLAGS), "rb") as file:
                status = os.fstat(file.fileno())
                if stat.S_ISREG(status.st_mode) and status.st_size == SECRET_BYTES:
                    return path, file.read(SECRET_BYTES)
    return None


def sweep_beside(path: Path) -> None:
    """Removes folders of dead processes beside that one. Blocks; never raises."""
    sweep(path.parent)


def _is_private(status: os.stat_result) -> bool:
    return stat.S_ISDIR(status.st_mode) and SYSTEM.is_owned_by_user(status) and not SYSTEM.is_open_to_others(status)
