"""`meshwit down`: stop the peer of this device."""

from __future__ import annotations

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, errors_reported, reach, stop
from meshwit.client.connection.control_client import find_all
from meshwit.client.connection.waiting_peers import end_waiting
from meshwit.client.device.peer_names import shown
from meshwit.peer.control.runtime_file import home_folder

app = CommandLine()


@app.command()
def down(
    every: Annotated[bool, Option("--all", help="Stop all peers of this device.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Stop the peer of this device. It stays a member; `meshwit up` starts it again."""
    with errors_reported(as_json):
        running = find_all(home)[0]
        if (every or not running) and not on and end_waiting(home_folder(home)):
            print("stopped the peer that waited to join a mesh", file=sys.stderr)
            if not running:
                if as_json:
                    print(json.dumps({"stopped": []}))
                return
        found = running if every and running else [reach(home, on, " or all of them: --all")]
        for one in found:
            stop(one.client, one.client.down)
            print(f"{shown(one.mesh.me.name)} has stopped", file=sys.stderr)
        if as_json:
            print(json.dumps({"stopped": [one.mesh.me.name for one in found]}))
