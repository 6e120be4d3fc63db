"""Permanently remove this device from its mesh."""

import importlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from meshwit.client import console
from meshwit.client.connection.control_client import find_all
from meshwit.client.connection.waiting_peers import list_waiting
from meshwit.client.device.local_peer import connect_to_peer, stop
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.profile_marks import LAST_ADMIN_FILE


class MeshDeparture(NamedTuple):
    """The result of leaving; `mesh` is empty if the device was in none and only got a new key."""

    mesh: str
    text: str
    hint: str = ""

    def __str__(self) -> str:
        return f"{self.text}\n{self.hint}".rstrip()


def leave_mesh(confirm: Callable[[str], None], home: Path | None = None, on: str = "") -> MeshDeparture:
    """Leave the mesh, unless `confirm` raises for its question. Raises CommandError and PeerError."""
    known_here = any((each / "key.pem").exists() for each in profile_folders(home_folder(home)))
    if known_here and not on and not any(find_all(home)) and not list_waiting(home_folder(home)):
        return _leave_offline(home_folder(home), confirm)
    found = connect_to_peer(home, on)
    mesh = sanitize_name(found.mesh.name)
    alone = found.mesh.peers_known <= 1
    console.say(
        f"{sanitize_name(found.mesh.me.name)} will notify the other peers and delete its membership of {mesh}; to "
        f"come back\nit has to join again.{' It is the last member: the mesh ends.' if alone else ''}"
    )
    confirm(f"leave {mesh}?")
    answer = stop(found.client, found.client.leave) or f"left {mesh}"
    return MeshDeparture(found.mesh.name, str(answer), _describe_remaining_data(home_folder(home)))


def _leave_offline(home: Path, confirm: Callable[[str], None]) -> MeshDeparture:
    """Leave without a running peer. An expelled peer cannot run any more, and has no other way to leave."""
    store = importlib.import_module("meshwit.peer.trust.profile_store").Home(home)
    try:
        meshes = ", ".join(sorted({sanitize_name(each.mesh_name) for each in store.memberships()}))
        if not meshes:
            return _reset_identity(store, confirm)
        if marks := [mark for each in profile_folders(home) if (mark := each / LAST_ADMIN_FILE).exists()]:
            hint = f"start its peer and appoint another, or delete {marks[0]} to leave anyway"
            raise CommandError("this is the last device of the last admin", hint, ExitCode.FAILED)
        console.say(
            f"no peer is running here: the membership of {meshes} is deleted from the disk, without notifying "
            "other peers. To\ncome back, this device has to join again. If it was expelled, it gets a new key "
            "and becomes a new device."
        )
        confirm(f"leave {meshes}?")
        store.leave()
    except TrustError as error:
        raise CommandError(error.message, error.hint, ExitCode.FAILED) from None
    return MeshDeparture(meshes, f"left {meshes}", _describe_remaining_data(home))


def _describe_remaining_data(home: Path) -> str:
    cache = importlib.import_module("meshwit.files.blob_store").user_folder().parent
    return f"files and records of jobs stay here; before you give this device away, delete {cache} and {home}"


def _reset_identity(store: Any, confirm: Callable[[str], None]) -> MeshDeparture:
    """Give the device a new key. If it was expelled after it had left, others refuse its old key."""
    console.say(
        "this device is not in a mesh. It can only get a new key, which makes it a new device for all "
        "others. An\nexpelled device needs that to join again."
    )
    confirm("become a new device?")
    store.renew()
    return MeshDeparture("", "this device has a new key now")
