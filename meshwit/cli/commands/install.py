"""`meshwit install`: install a controller package on all of the user's devices."""

from pathlib import Path
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.client.device.controller_install import install_package

app = CommandLine()


@app.command()
def install(
    package: Annotated[Path, Argument(metavar="PACKAGE", help="Folder of a package with controllers, or its wheel.")],
    wait: Annotated[bool, Option("--wait", help="Wait for the jobs that use the installed version.")] = False,
) -> None:
    """Install a controller package on this device and all your other devices.

    Nothing is installed while unfinished jobs use the installed version. Peers restart to load it once they are idle.
    """
    install_package(package, wait=wait)
