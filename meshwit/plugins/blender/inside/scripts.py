"""List a scene's Python code, which is blocked during rendering."""

from __future__ import annotations

from collections.abc import Iterator

import bpy


def blocked() -> list[str]:
    """Text blocks that register themselves, and drivers with more than a simple expression: `driver of Rig`."""
    texts = [f"text {each.name}" for each in bpy.data.texts if each.use_module]
    return [*texts, *dict.fromkeys(_drivers())]


def _drivers() -> Iterator[str]:
    for owner in bpy.data.user_map():
        for each in (owner, getattr(owner, "node_tree", None)):
            animation = getattr(each, "animation_data", None)
            for curve in animation.drivers if animation else ():
                if curve.driver.type == "SCRIPTED" and not curve.driver.is_simple_expression:
                    yield f"driver of {owner.name}"
