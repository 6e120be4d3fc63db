"""`meshwit expel NAME`: permanently remove another device from the mesh."""

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, Yes, report_errors, require_confirmation
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.client.errors import CommandError
from meshwit.model.ids import short_id

app = CommandLine()


@app.command()
def expel(
    name: Annotated[str, Argument(metavar="NAME", help="Name or id, or a prefix.")],
    yes: Yes = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Permanently remove another device from the mesh. All peers will reject it."""
    with report_errors(as_json):
        found = connect_to_peer(home, on)
        one = pick(name, found.client.peers())
        if one.me:
            raise CommandError(
                f"{sanitize_name(one.name)} is this peer itself", "to remove it from the mesh: meshwit leave"
            )
        print(
            f"{sanitize_name(one.name)} ({short_id(one.id)}) will be refused by every peer: at once by those that are "
            "reachable,\nby the others as soon as they hear of it. Its tasks run elsewhere. It keeps the data "
            "that it has, but\nreceives nothing new. To come back it has to join again, as a new device. So "
            "do devices that it\nadmitted and that `meshwit peers` does not list here.",
            file=sys.stderr,
        )
        require_confirmation(f"expel {sanitize_name(one.name)}?", yes)
        answer = found.client.expel(one.id)
        if as_json:
            print(json.dumps({"expelled": one.name, "id": one.id, "text": answer}))
        else:
            print(answer, file=sys.stderr)
