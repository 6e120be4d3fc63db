"""Blender's projects: folders whose settings give path variables and a colour configuration to the scenes in them.

The settings file is sent with a scene. An archive keeps the tree of folders, so Blender finds it on every device.
"""

import tomllib
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.plugins.blender.inside.file_names import PROJECT_ROOT, relative_folder

_SETTINGS: Final = ".blender_project/project.toml"


class Project(NamedTuple):
    """A project, by its top folder."""

    root: Path

    @property
    def settings_file(self) -> Path:
        """The file that defines it."""
        return self.root / _SETTINGS

    def read_colour_config(self) -> str:
        """The path or URI of its colour configuration; empty for Blender's own. Raises OSError and ValueError."""
        try:
            settings = tomllib.loads(self.settings_file.read_text(encoding="utf-8"))
        except ValueError as error:
            raise ValueError(f"cannot read {self.settings_file}: {error}") from None
        return str(settings.get("ocio_config", "")).replace(PROJECT_ROOT, str(self.root))

    def template_of(self, folder: str, blend: Path) -> str:
        """An output folder of a scene as it is written with `{project_root}`; unchanged if it begins elsewhere."""
        root = relative_folder(self.root, blend)
        return f"{PROJECT_ROOT}/{folder.removeprefix(root)}" if folder.startswith(root) else folder


def find_project(blend: Path) -> Project | None:
    """The project that contains a scene."""
    return next((each for each in map(Project, blend.resolve().parents) if each.settings_file.is_file()), None)
