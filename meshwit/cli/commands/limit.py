"""`meshwit limit`: set or lift this device's limit on concurrent tasks."""

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.client.device.local_peer import connect_to_peer

app = CommandLine()


@app.command()
def limit(
    slots: Annotated[int, Argument(metavar="TASKS", min=1, help="Number of concurrent tasks.")],
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Set how many tasks this device runs at once, up to the slots its peer started with.

    Running tasks continue. The limit lasts until the peer stops; use `meshwit device --cores` for a permanent one.
    """
    with report_errors(as_json):
        answer = connect_to_peer(home, on).client.limit(slots)
        if as_json:
            print(json.dumps({"text": answer}))
        else:
            print(answer, file=sys.stderr)
