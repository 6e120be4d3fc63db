"""What a slot's view and the keeper of software mounts exchange."""

import socket
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting import launcher
from meshwit.workspace.file_view.availability import ViewAccess
from meshwit.workspace.file_view.queries import SharingFaultError
from meshwit.workspace.observations import FileStatus, ViewFault

SOFTWARE_CURRENT_S: Final = 30.0
"""Within a job, the software is compared with the caller's this often."""

MOUNT_LOST: Final = SharingFaultError("lost the mount of its software").fault
"""The fault of a task whose mount has ended, whichever side notices it."""


class SoftwareShape(msgspec.Struct, frozen=True):
    """Views with equal shapes share a mount.

    Attributes:
        device, user, group: the caller's.
        mount_points: the paths in the software that views take from this device, each with whether it is a folder.
        hidden: the paths in the software that are absent.
    """

    device: str
    user: int
    group: int
    mount_points: frozenset[tuple[bytes, bool]] = frozenset()
    hidden: frozenset[bytes] = frozenset()


class BeginTask(msgspec.Struct, frozen=True, tag=0):
    """Announces a task. It is answered by `SharedFolders`.

    Attributes:
        job, snapshot: the software is compared with the caller's once for each pair.
        access: None on the caller's device.
        process: see `TaskWaits`.
        is_followed: further tasks follow without this message, as the calls of a Python process do.
    """

    job: str
    snapshot: int = 0
    access: ViewAccess | None = None
    process: int = 0
    is_followed: bool = False


class JoinMount(msgspec.Struct, frozen=True, tag=1):
    """The first message of a view, which comes with its socket for notices. It is answered by `SharedFolders`.

    Attributes:
        folders: those that it wants, as far as the caller has them.
        process: one in its mount namespace, by which requests are traced back to it.
        scratch: a folder for the mount's files.
    """

    shape: SoftwareShape
    folders: list[bytes]
    process: int
    scratch: bytes
    task: BeginTask


class FinishTask(msgspec.Struct, frozen=True, tag=2):
    """Ends a task. It is answered by `SoftwareUse`."""


class SharedFolders(msgspec.Struct, frozen=True, tag=3):
    """The wanted folders that the mount has now. After `JoinMount`, each comes with a descriptor.

    Attributes:
        server: the id of the thread that answers the mount's requests.
    """

    folders: list[bytes] = []
    fault: ViewFault | None = None
    server: int = 0


class WrittenBytecode(msgspec.Struct, frozen=True):
    """A file that Python has stored in the mount.

    Attributes:
        replaced: the caller's version, if there is one.
        has_folder: the caller has its `__pycache__`.
    """

    path: bytes
    content: bytes
    mode: int
    replaced: FileStatus | None
    has_folder: bool


class SoftwareUse(msgspec.Struct, frozen=True, tag=4):
    """What a task has cost and left; see `RemoteFiles` for the figures."""

    stalled_s: float = 0.0
    bytecode: list[WrittenBytecode] = []


class TaskNotice(msgspec.Struct, frozen=True, tag=5):
    """Concerns the running task. The view returns it once it has taken effect, and only then does the program go on.

    Attributes:
        fault: None if the task has looked up a program that takes locks.
        is_persistent: the fault holds for all later tasks too.
    """

    fault: ViewFault | None = None
    is_persistent: bool = False


type SoftwareMessage = BeginTask | JoinMount | FinishTask | SharedFolders | SoftwareUse | TaskNotice
_decoder: Final = msgspec.msgpack.Decoder(SoftwareMessage)


def send(channel: socket.socket, message: SoftwareMessage, descriptors: Sequence[int] = ()) -> None:
    """Send a message, and copies of these descriptors. Raises OSError."""
    launcher.send_message(channel, (msgspec.msgpack.encode(message),), descriptors)


def receive(channel: socket.socket) -> tuple[SoftwareMessage, list[int]]:
    """Return the next message, and the descriptors that came with it. Raises OSError."""
    (data,), descriptors = launcher.receive_message(channel)
    return _decoder.decode(data), descriptors
