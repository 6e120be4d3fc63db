"""Keeps a job from a peer that sees other files than its caller. Tasks get their files from the peer."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.runtime_file import RuntimeFile
from meshwit.workspace.paths import display_path

if TYPE_CHECKING:
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.system.mounting import mount_tables
else:
    mount_tables = lazy_module("meshwit.system.mounting.mount_tables")

_REMEDY: Final = "restart it from here: meshwit down; meshwit up --background"


def keep_if_same_files(
    peer: ControlClient | None, warn: Callable[[str], object], local_paths: Sequence[bytes] = ()
) -> ControlClient | None:
    """Return the peer if it can serve the files of this process. Otherwise say why the job works without it."""
    if peer is not None and (difference := _describe_difference(peer.runtime, local_paths)):
        warn(f"{difference}, so the job uses only this device; to use the peer, {_REMEDY}")
        return None
    return peer


def require_same_files(runtime: RuntimeFile, local_paths: Sequence[bytes] = ()) -> None:
    """Raise PeerError unless a peer can serve the files of this process."""
    if difference := _describe_difference(runtime, local_paths):
        raise PeerError(f"{difference}, so it cannot run this job", _REMEDY)


def _describe_difference(runtime: RuntimeFile, local_paths: Sequence[bytes]) -> str:
    path = mount_tables.find_other_files(runtime.pid, runtime.root, local_paths)
    return f"the peer sees other files at {display_path(path)} than this process does" if path else ""
