"""`meshwit version`: show the versions of meshwit and Python."""

import json
import platform
from typing import Annotated

from meshwit.cli.command_line import CommandLine, Option
from meshwit.version import PROTOCOL, __version__

app = CommandLine()


@app.command()
def version(as_json: Annotated[bool, Option("--json", help="Print one JSON object.")] = False) -> None:
    """Show the versions of meshwit and of its Python."""
    python, system = platform.python_version(), platform.platform(terse=True)
    if as_json:
        print(json.dumps({"meshwit": __version__, "protocol": PROTOCOL, "python": python, "platform": system}))
    else:
        print(f"meshwit {__version__} (protocol {PROTOCOL}, Python {python}, {system})")
