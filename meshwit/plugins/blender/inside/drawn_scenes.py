"""Find all scenes drawn when one is rendered: it may sequence or composite others."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import bpy

from .compositor import compositor_trees
from .used_paths import strips_of


def shows_edit(scene: Any) -> bool:
    """True if the sequencer of a scene makes its frames."""
    return bool(scene.render.use_sequencer and any(strips_of(scene)))


def drawn_scenes(scene: Any) -> list[Any]:
    """The scenes that an engine draws, each once."""
    found: list[Any] = []
    _draw(scene, found, is_edit=shows_edit(scene))
    return found


def _draw(scene: Any, found: list[Any], *, is_edit: bool) -> None:
    if is_edit:
        for strip in strips_of(scene):
            if strip.type == "SCENE" and strip.scene is not None:
                _draw(strip.scene, found, is_edit=strip.scene_input == "SEQUENCER")
    elif scene not in found:
        found.append(scene)
        for node in _compositing(scene):
            if node.type == "R_LAYERS" and node.scene is not None:
                _draw(node.scene, found, is_edit=False)


def composites_with(scene: Any, kind: str) -> bool:
    """True if the compositor of a scene has a node of a kind."""
    return any(node.type == kind and not node.mute for node in _compositing(scene))


def _compositing(scene: Any) -> Iterator[Any]:
    """The nodes of the compositor, with those of all groups."""
    for tree in (*compositor_trees(scene), *bpy.data.node_groups) if scene.render.use_compositing else ():
        yield from tree.nodes
