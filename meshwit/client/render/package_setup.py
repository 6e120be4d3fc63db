"""Installs Blender's Python package on a device whose owner asked for it, before a peer or a render starts."""

import os
import shlex
from typing import TYPE_CHECKING, Final

from meshwit.client import console
from meshwit.environments.descriptions import BuildError, NoInterpreterError
from meshwit.lazy import is_installed, lazy_module

if TYPE_CHECKING:
    from meshwit.lang.check import job_analysis
    from meshwit.lang.compiled_script import CompiledScript
    from meshwit.plugins.blender import installations, package_environment
else:
    job_analysis = lazy_module("meshwit.lang.check.job_analysis")
    installations = lazy_module("meshwit.plugins.blender.installations")
    package_environment = lazy_module("meshwit.plugins.blender.package_environment")

EXTRA_MODULE: Final = "blender_asset_tracer"
"""Installers do not record extras, so `blender` is recognized by this small package from Blender's makers."""


def set_up_blender() -> None:
    """Build the environment of `bpy` if it is wanted and missing. A failure is only reported: other work goes on."""
    if not _is_wanted() or installations.find_package() is not None:
        return
    try:
        package_environment.build_environment(console.say)
    except BuildError as reason:
        remedy = "fix that"
        if isinstance(reason, NoInterpreterError):
            remedy = f"put a Python {package_environment.PYTHON} on the PATH"
        console.say(
            f"warning: Blender was not installed, so this device cannot render: {reason}\n"
            f"  {remedy} and repeat this command, or install Blender from blender.org. "
            "An empty MESHWIT_BLENDER turns rendering off"
        )
        return
    if any(each.is_package for each in installations.installed_blenders()):
        console.say("Blender is installed; a peer that is already running needs a restart to use it")
    elif package := installations.find_package():
        console.say(
            "warning: Blender is installed, but does not start. It needs the system's libraries for X11 and OpenGL\n"
            f"  this names the missing one: {shlex.join([package[0], '-c', 'import bpy'])}"
        )


def set_up_blender_for(script: CompiledScript, job: str) -> None:
    """The same, if the job has an activity that needs Blender."""
    activities = (script.offer.activities[name] for name in job_analysis.activities_used(script, job))
    if any(each.controller.startswith("meshwit.plugins.blender.") for each in activities):
        set_up_blender()


def _is_wanted() -> bool:
    if (named := os.environ.get("MESHWIT_BLENDER")) is not None:
        return "bpy" in named.split(os.pathsep)
    return is_installed(EXTRA_MODULE) and not installations.commands()
