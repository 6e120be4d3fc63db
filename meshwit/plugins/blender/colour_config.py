"""Finds the OpenColorIO configuration that Blender uses for a scene, and applies it on the device that renders."""

import os
import re
from pathlib import Path
from typing import Final

from meshwit.plugins.blender.inside.file_names import archive_path, is_hidden
from meshwit.plugins.blender.projects import Project

_VARIABLES: Final = {"BLENDER_OCIO": (5, 0), "OCIO": (0, 0)}
"""By precedence, each with the first version of Blender that reads it."""
_PROJECTS_SINCE: Final = (5, 3)
_BUILT_IN: Final = "ocio://"
PLACE: Final = "colours"
"""File in an unpacked scene with the relative path of its configuration, or a slash and the URI of a built-in one."""
_TABLE: Final = re.compile(r"\bsrc: *\"?([^,}\"\n]+)")
_FOLDERS: Final = re.compile(r"^search_path: *(?:\"?([^\"\n]*)\"?|((?:\n *- .*)+))", re.MULTILINE)


def find_colour_config(version: tuple[int, ...], project: Project | None) -> tuple[str, list[Path]]:
    """The configuration that a version of Blender uses on this device.

    Returns:
        The content of `PLACE`, empty for Blender's own configuration; and the files to send.

    Raises:
        OSError, ValueError: it cannot be read, or the project names a hidden file.
    """
    for variable, since in _VARIABLES.items():
        if version >= since and (found := _resolve(os.environ.get(variable, ""))):
            return found
    if version >= _PROJECTS_SINCE and project is not None and (found := _resolve(project.read_colour_config())):
        if hidden := [each for each in found[1] if is_hidden(each, project.root)]:
            raise ValueError(f"{project.settings_file} uses a hidden file, which is never sent: {hidden[0]}")
        return found
    return "", []


def _resolve(name: str) -> tuple[str, list[Path]] | None:
    if name.startswith(_BUILT_IN):
        return f"/{name}", []  # the slash distinguishes it from a path in the archive
    config = Path(os.path.abspath(name))
    return (archive_path(config), _with_tables(config)) if config.is_file() else None


def _with_tables(config: Path) -> list[Path]:
    text = config.read_text(encoding="utf-8", errors="replace")
    found = _FOLDERS.search(text)
    listed = found[1] or found[2] if found else ""
    folders = [config.parent, *(config.parent / each.strip(" -\"'") for each in re.split("[:\n]", listed or ""))]
    places = {Path(os.path.normpath(folder / name.strip())) for name in _TABLE.findall(text) for folder in folders}
    return [config, *sorted(each for each in places if each.is_file())]


def environment_for(root: Path | None) -> dict[str, str] | None:
    """Blender's environment for a remote scene; None for a local one.

    Raises:
        ValueError: the configuration is outside the scene's folder.
    """
    if root is None:
        return None
    environment = {name: value for name, value in os.environ.items() if name not in _VARIABLES}
    sent = sent_colour_config(root)
    if is_built_in(sent):
        environment["OCIO"] = sent[1:]
    elif sent:
        config = (root / sent).resolve()
        if not config.is_relative_to(root.resolve()):
            raise ValueError(f"the scene has its colour configuration outside of its folder: {config}")
        environment["OCIO"] = str(config)
    return environment


def is_built_in(colours: str) -> bool:
    """True if the content of `PLACE` names a configuration that OpenColorIO contains."""
    return colours.startswith(f"/{_BUILT_IN}")


def sent_colour_config(root: Path) -> str:
    """The content of `PLACE` in an unpacked scene; empty if there is none."""
    return (root / PLACE).read_text(encoding="utf-8") if (root / PLACE).is_file() else ""
