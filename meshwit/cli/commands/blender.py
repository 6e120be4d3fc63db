"""`meshwit blender`: install the Blender add-on on this device."""

from pathlib import Path
from typing import Annotated

from meshwit.cli.command_line import CommandLine, Option
from meshwit.client.render.addon_install import install_addon, write_addon

app = CommandLine(no_args_is_help=True)


@app.group()
def blender() -> None:
    """Render from within Blender, on all of your devices."""


@app.command("install")
def install(
    zip_file: Annotated[
        Path | None, Option("--zip", metavar="FILE", help="Write the add-on to FILE for manual installation.")
    ] = None,
) -> None:
    """Add the add-on to every Blender installation on this device. Then choose Render > Render on My Devices."""
    if zip_file is not None:
        write_addon(zip_file)
        print(f"wrote {zip_file}; in Blender: Edit > Preferences > Add-ons > Install")
        return
    install_addon()
