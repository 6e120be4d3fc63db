"""`meshwit down`: stop the peer of this device."""

import json
from typing import Annotated

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.client.device.local_peer import stop_peers

app = CommandLine()


@app.command()
def down(
    every: Annotated[bool, Option("--all", help="Stop all peers of this device.")] = False,
    drain: Annotated[bool, Option("--drain", help="Finish the running tasks first.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Stop the peer of this device. It stays a member; `meshwit up` starts it again."""
    with report_errors(as_json):
        stopped = stop_peers(home, on, every=every, drain=drain)
    if as_json:
        print(json.dumps({"stopped": stopped}))
