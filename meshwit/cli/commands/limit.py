"""`meshwit limit`: let this device run fewer tasks at the same time, or all again."""

from __future__ import annotations

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, errors_reported, reach

app = CommandLine()


@app.command()
def limit(
    slots: Annotated[int, Argument(metavar="TASKS", min=1, help="Number of tasks at the same time.")],
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Let this device run fewer tasks at the same time, or more again, up to the slots with which its peer started.

    What runs goes on. It holds until the peer stops; `meshwit up --slots` sets it for longer.
    """
    with errors_reported(as_json):
        answer = reach(home, on).client.limit(slots)
        if as_json:
            print(json.dumps({"text": answer}))
        else:
            print(answer, file=sys.stderr)
