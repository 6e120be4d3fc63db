"""The simulation zones of geometry nodes, and where their bakes are stored."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import bpy

from .path_templates import expand_folder


class Zone(NamedTuple):
    """A simulation zone in the modifier of an object, with its bake settings."""

    owner: Any
    modifier: Any
    bake: Any

    @property
    def bakes_to_disk(self) -> bool:
        """False if a bake goes into the `.blend` file, which Blender can do since 4.3."""
        target = getattr(self.bake, "bake_target", "DISK")
        return bool((self.modifier.bake_target if target == "INHERIT" else target) == "DISK")

    @property
    def directory(self) -> str:
        """The folder for a bake as the scene writes it; empty if it has none yet."""
        if self.bake.use_custom_path:
            return str(self.bake.directory)
        shared = str(self.modifier.bake_directory)
        return shared and os.path.join(shared, str(self.bake.bake_id))

    @property
    def baked_folder(self) -> Path | None:
        """The folder with its baked frames; None if there are none on disk."""
        folder = Path(os.path.normpath(bpy.path.abspath(expand_folder(self.directory), library=self.owner.library)))
        return folder if self.directory and any(folder.glob("meta/*")) else None

    @property
    def is_baked(self) -> bool:
        """True if it is known to be baked. Blender does not reveal whether a packed bake exists."""
        return self.bakes_to_disk and self.baked_folder is not None

    def move_to(self, directory: str) -> None:
        """Set the folder for its bake."""
        self.bake.use_custom_path = True
        self.bake.directory = directory


def zones_of(objects: Iterable[Any]) -> Iterator[Zone]:
    """The simulation zones of some objects."""
    for owner in objects:
        for modifier in owner.modifiers:
            for bake in getattr(modifier, "bakes", ()):
                node = getattr(bake, "node", None)
                if node is not None and node.bl_idname == "GeometryNodeSimulationOutput":
                    yield Zone(owner, modifier, bake)
