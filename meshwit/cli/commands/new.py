"""`meshwit new controller NAME`: create a package with a controller that installs and passes its own test."""

import sys
from pathlib import Path
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.client.device.new_controller import create_controller

app = CommandLine()


@app.group()
def new() -> None:
    """Create a package from a template."""


@app.command()
def controller(
    name: Annotated[str, Argument(metavar="NAME", help="Name in scripts: Primes gives Primes.Count.")],
    out: Annotated[Path, Option(metavar="FOLDER", help="Parent folder of the new package.")] = Path(),
) -> None:
    """Create a package with a controller; once installed, every script can use its activities."""
    target = create_controller(name, out)
    print(target)
    print(f"to test it, with pytest: pytest {target}", file=sys.stderr)
    print(f"next: meshwit install {target}", file=sys.stderr)
