"""Finds the modules in which a built environment still differs from the Python of a caller's command."""

from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from meshwit.environments import MANIFEST
from meshwit.environments.caller import list_versions, top_level_names
from meshwit.environments.descriptions import BuiltPython
from meshwit.environments.inventory import Inventory
from meshwit.environments.store import StoredEnvironment
from meshwit.system import SYSTEM

_OF_DEVICE: Final = frozenset({"sitecustomize", "usercustomize"})


class Differences(NamedTuple):
    """The arguments of `import_stop.install`."""

    missing: list[str]
    differing: list[str]
    plugins: dict[str, list[str]]
    layers: list[str]


def compare_environment(built: BuiltPython) -> Differences:
    """Compare without importing anything. As for calls, patch versions may differ. Raises OSError."""
    caller, folder = built.caller, Path(built.folder)
    assert caller.command is not None
    layers = msgspec.json.decode((folder / MANIFEST).read_bytes(), type=StoredEnvironment).recipe.layers
    packages = folder / "Lib" if SYSTEM.name == "windows" else next((folder / "lib").glob("python*"))
    own = str(packages / "site-packages")
    wanted, built_versions, below = caller.command.versions, list_versions([own]), Inventory(layers).packages
    watched = set(caller.available) - built.tried - _OF_DEVICE
    differing: set[str] = set()
    for name, version in list_versions(layers).items():
        if name in wanted and name not in built_versions and version.split(".")[:2] != wanted[name].split(".")[:2]:
            differing |= watched & below[name].modules
    unfit = differing | watched.difference(top_level_names((own, *layers)))
    plugins = {group: found for group, names in caller.plugins.items() if (found := sorted(unfit.intersection(names)))}
    return Differences(sorted(watched), sorted(differing), plugins, list(layers))
