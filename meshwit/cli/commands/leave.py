"""`meshwit leave`: permanently remove this device from its mesh."""

import json
import sys

from meshwit.cli.command_line import CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, Yes, report_errors, require_confirmation
from meshwit.client.device.leaving import leave_mesh

app = CommandLine()


@app.command()
def leave(yes: Yes = False, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Permanently remove this device from the mesh and stop its peer. To only stop it, use `meshwit down`."""
    with report_errors(as_json):
        left = leave_mesh(lambda question: require_confirmation(question, yes), home, on)
    if as_json:
        print(json.dumps({"left": left.mesh, "text": left.text}))
    else:
        print(left, file=sys.stderr)
