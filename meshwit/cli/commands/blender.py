"""`meshwit blender`: install the Blender add-on on this device."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Annotated, Final

from meshwit.cli.command_line import CommandLine, Option
from meshwit.client.errors import CommandError, ExitCode
from meshwit.plugins.blender import installations as blenders

app = CommandLine(no_args_is_help=True)

MODULE: Final = "meshwit_render"
"""Name of the add-on in Blender."""
_ADDON: Final = Path(blenders.__file__).with_name("addon")
_INSTALL: Final = """
import bpy, sys
bpy.ops.preferences.addon_install(overwrite=True, filepath=sys.argv[-1])
bpy.ops.preferences.addon_enable(module="{module}")
bpy.ops.wm.save_userpref()
"""
_INSTALL_S: Final = 120


@app.group()
def blender() -> None:
    """Render from within Blender, on all of your devices."""


@app.command("install")
def install(
    zip_file: Annotated[
        Path | None, Option("--zip", metavar="FILE", help="Write the add-on there, to be installed by hand.")
    ] = None,
) -> None:
    """Add the add-on to every Blender installation on this device. Then choose Render > Render on My Devices."""
    if zip_file is not None:
        _write(zip_file)
        print(f"wrote {zip_file}; in Blender: Edit > Preferences > Add-ons > Install")
        return
    found = [each for each in blenders.installed_blenders() if not each.is_package]
    if not found:
        raise CommandError(
            "no Blender application was found here",
            "set MESHWIT_BLENDER to its path, or use --zip FILE",
            ExitCode.FAILED,
        )
    with tempfile.TemporaryDirectory() as folder:
        packed = Path(folder) / f"{MODULE}.zip"
        _write(packed)
        for each in found:
            script = _INSTALL.format(module=MODULE)
            command = [*each.command, "--background", "--python-exit-code", "1", "--python-expr", script, "--"]
            done = subprocess.run([*command, str(packed)], capture_output=True, text=True, timeout=_INSTALL_S)
            if done.returncode:
                said = (done.stdout + done.stderr).strip().splitlines()[-1:]
                raise CommandError(f"{each.name} could not install the add-on", "".join(said), ExitCode.FAILED)
            print(f"installed in {each.name}")


def _write(target: Path) -> None:
    """Write the installable add-on, pointing at this meshwit's command."""
    try:
        with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as packed:
            for file in sorted(_ADDON.iterdir()):
                if file.is_file():
                    packed.write(file, f"{MODULE}/{file.name}")
            packed.writestr(f"{MODULE}/command.json", json.dumps([sys.executable, "-m", "meshwit"]))
    except OSError as reason:
        raise CommandError(f"cannot write {target}: {reason.strerror}") from None
