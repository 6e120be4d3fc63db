"""`meshwit forget NAME`: remove an absent peer from the list."""

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.client.errors import CommandError

app = CommandLine()


@app.command()
def forget(
    name: Annotated[str, Argument(metavar="NAME", help="Name or id, or a prefix.")],
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Remove an offline peer from every member's list. It remains a member and reappears when it restarts."""
    with report_errors(as_json):
        found = connect_to_peer(home, on)
        one = pick(name, found.client.peers())
        if one.me:
            raise CommandError(
                f"{sanitize_name(one.name)} is this peer itself", "to remove it from the mesh: meshwit leave"
            )
        answer = found.client.forget(one.id)
        if as_json:
            print(json.dumps({"forgotten": one.name, "id": one.id, "text": answer}))
        else:
            print(answer, file=sys.stderr)
