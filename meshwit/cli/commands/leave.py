"""`meshwit leave`: permanently remove this device from its mesh."""

from __future__ import annotations

import importlib
import json
import sys
from pathlib import Path
from typing import Any

from meshwit.cli.command_line import CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, Yes, confirmed, errors_reported, reach, stop
from meshwit.client.connection.control_client import find_all
from meshwit.client.connection.waiting_peers import waiting
from meshwit.client.device.peer_names import shown
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.runtime_file import home_folder, profile_folders

app = CommandLine()


@app.command()
def leave(yes: Yes = False, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Permanently remove this device from the mesh and stop its peer. To only stop it, use `meshwit down`."""
    with errors_reported(as_json):
        known_here = any((each / "key.pem").exists() for each in profile_folders(home_folder(home)))
        if known_here and not on and not any(find_all(home)) and not waiting(home_folder(home)):
            _leave_offline(home_folder(home), yes=yes, as_json=as_json)
            return
        found = reach(home, on)
        mesh = shown(found.mesh.name)
        alone = found.mesh.peers_known <= 1
        print(
            f"{shown(found.mesh.me.name)} will notify the other peers and delete its membership of {mesh}; to "
            f"come back\nit has to join again.{' It is the last member: the mesh ends.' if alone else ''}",
            file=sys.stderr,
        )
        confirmed(f"leave {mesh}?", yes)
        answer = stop(found.client, found.client.leave) or f"left {mesh}"
        if as_json:
            print(json.dumps({"left": found.mesh.name, "text": answer}))
        else:
            print(f"{answer}\n{_data_left(home_folder(home))}", file=sys.stderr)


def _leave_offline(home: Path, *, yes: bool, as_json: bool) -> None:
    """Leave without a running peer. An expelled peer cannot run any more, and has no other way to leave."""
    store = importlib.import_module("meshwit.peer.trust.profile_store").Home(home)
    fault = importlib.import_module("meshwit.peer.trust.errors").TrustError
    try:
        meshes = ", ".join(sorted({shown(each.mesh_name) for each in store.memberships()}))
        if not meshes:
            _reset_identity(store, yes=yes, as_json=as_json)
            return
        print(
            f"no peer is running here: the membership of {meshes} is deleted from the disk, without notifying "
            "other peers. To\ncome back, this device has to join again. If it was expelled, it gets a new key "
            "and becomes a new device.",
            file=sys.stderr,
        )
        confirmed(f"leave {meshes}?", yes)
        store.leave()
    except fault as error:
        raise CommandError(error.message, error.hint, ExitCode.FAILED) from None
    if as_json:
        print(json.dumps({"left": meshes, "text": f"left {meshes}"}))
    else:
        print(f"left {meshes}\n{_data_left(home)}", file=sys.stderr)


def _data_left(home: Path) -> str:
    cache = importlib.import_module("meshwit.peer.blobs.store").user_folder().parent
    return f"files and records of jobs stay here; before you give this device away, delete {cache} and {home}"


def _reset_identity(store: Any, *, yes: bool, as_json: bool) -> None:
    """Give the device a new key. If it was expelled after it had left, others refuse its old key."""
    print(
        "this device is not in a mesh. It can only get a new key, which makes it a new device for all "
        "others. An\nexpelled device needs that to join again.",
        file=sys.stderr,
    )
    confirmed("become a new device?", yes)
    store.renew()
    text = "this device has a new key now"
    if as_json:
        print(json.dumps({"left": "", "text": text}))
    else:
        print(text, file=sys.stderr)
