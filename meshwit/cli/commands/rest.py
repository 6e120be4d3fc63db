"""`meshwit rest`: temporarily stop accepting work from other devices."""

import json
import sys
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.option_values import read_duration
from meshwit.client.device.local_peer import connect_to_peer

app = CommandLine()


@app.command()
def rest(
    duration: Annotated[str, Argument(metavar="[DURATION]", help="How long: 90s, 30min, 2h.")] = "1h",
    end: Annotated[bool, Option("--end", help="Start taking work again now.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Stop working for other devices for an hour, or the given duration. This device stays in the mesh and runs its
    own jobs.

    It resumes automatically afterward. `meshwit device NAME --rest` does the same for any of your devices.
    """
    with report_errors(as_json):
        seconds = 0.0 if end else read_duration(duration, "DURATION")
        answer = connect_to_peer(home, on).client.rest(seconds)
        if as_json:
            print(json.dumps({"rests_s": seconds, "text": answer}))
        else:
            print(answer, file=sys.stderr)
