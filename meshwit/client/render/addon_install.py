"""Install the Blender add-on on this device."""

import json
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.plugins.blender import installations as blenders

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


def install_addon() -> None:
    """Add the add-on to every Blender application. Raises CommandError."""
    found = [each for each in blenders.installed_blenders() if not each.is_package]
    if not found:
        raise CommandError(
            "no Blender application was found here",
            "set MESHWIT_BLENDER to its path, or use --zip FILE",
            ExitCode.FAILED,
        )
    with tempfile.TemporaryDirectory() as folder:
        packed = Path(folder) / f"{MODULE}.zip"
        write_addon(packed)
        for blender in found:
            script = _INSTALL.format(module=MODULE)
            command = [*blender.command, "--background", "--python-exit-code", "1", "--python-expr", script, "--"]
            done = subprocess.run([*command, str(packed)], capture_output=True, text=True, timeout=_INSTALL_S)
            if done.returncode:
                said = (done.stdout + done.stderr).strip().splitlines()[-1:]
                raise CommandError(f"{blender.name} could not install the add-on", "".join(said), ExitCode.FAILED)
            console.show(f"installed in {blender.name}")


def write_addon(target: Path) -> None:
    """Write the installable add-on, pointing at this meshwit's command."""
    try:
        with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as packed:
            for file in sorted(_ADDON.iterdir()):
                if file.is_file():
                    packed.write(file, f"{MODULE}/{file.name}")
            packed.writestr(f"{MODULE}/command.json", json.dumps([sys.executable, "-m", "meshwit"]))
    except OSError as reason:
        raise CommandError(f"cannot write {target}: {reason.strerror}") from None
