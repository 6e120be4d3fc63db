"""Finds the node trees of the compositor, which each generation of Blender stores elsewhere."""

from __future__ import annotations

from typing import Any

import bpy


def compositor_trees(scene: Any) -> list[Any]:
    """The node trees that are applied to the frames of a scene."""
    if not scene.render.use_compositing:
        return []
    if hasattr(scene, "compositor_effects"):
        trees = [each.node_group for each in scene.compositor_effects if each.enable_for_render]
    elif hasattr(scene, "compositing_node_group"):  # since 5.0
        trees = [scene.compositing_node_group]
    else:
        trees = [scene.node_tree] if scene.use_nodes else []
    return [tree for tree in trees if tree is not None]


def file_output_nodes() -> list[Any]:
    """The File Output nodes of the open file that are not muted."""
    embedded = (getattr(scene, "node_tree", None) for scene in bpy.data.scenes)  # until 4.5
    trees = [*bpy.data.node_groups, *filter(None, embedded)]
    return [node for tree in trees for node in tree.nodes if node.type == "OUTPUT_FILE" and not node.mute]
