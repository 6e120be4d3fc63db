"""The scenes of the proof, and how their frames are compared."""

import inspect
from pathlib import Path
from typing import Any

from tests.plugins.blender_scenes import call_in_blender, decoded
from tests.proof import scenes_with_files, scenes_with_output, scenes_with_simulations


def scenes() -> list[tuple[str, str]]:
    """The functions that make a scene, each with its module."""
    return [
        (module.__name__, name)
        for module in (scenes_with_files, scenes_with_output, scenes_with_simulations)
        for name, function in vars(module).items()
        if getattr(function, "__module__", "") == module.__name__
        and [*inspect.signature(function).parameters] == ["bpy", "home"]
    ]


def frames(home: Path) -> dict[str, Any]:
    """How all looks that was rendered, by its name."""
    found = dict(call_in_blender("tests.proof.at_home.frames", home=str(home)))
    return found | {name: decoded(home / name) for name in found if name.endswith(".mkv")}
