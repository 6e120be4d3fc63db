"""`meshwit drain`: take a device out of service, or return it."""

import json
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.model.display_text import sanitize

app = CommandLine()


@app.command()
def drain(
    name: Annotated[str, Argument(metavar="[NAME]", help="The device; by default this one.")] = "",
    end: Annotated[bool, Option("--end", help="Return it to service.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Let a device finish its running tasks and take no more from other devices, even after a restart.

    Its owner or an admin may do this.
    """
    with report_errors(as_json):
        message = connect_to_peer(home, on).client.call("devices/drain", str, {"name": name, "drained": not end})
    print(json.dumps({"drained": not end, "message": message}) if as_json else sanitize(message))
