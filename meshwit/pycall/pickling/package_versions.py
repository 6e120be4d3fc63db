"""Compare the package versions loaded by the caller with those on another device.

A function's results may depend on them. The last version component is ignored: 2.1.3 and 2.1.4 match.
"""

import sys
from collections.abc import Mapping
from functools import lru_cache
from importlib import metadata

_PACKAGES = ("site-packages", "dist-packages")


def is_installed_module(module: object) -> bool:
    """True if a module belongs to an installed package."""
    file = getattr(module, "__file__", None)
    return isinstance(file, str) and any(part in file for part in _PACKAGES)


def loaded_packages() -> dict[str, str]:
    """Versions of the installed packages that this process has loaded, by the names that are imported."""
    found = {name: version_of(name, module) for name, module in sys.modules.copy().items() if "." not in name}
    return {name: version for name, version in found.items() if version}


def version_of(name: str, module: object) -> str:
    """The version of a top-level module; empty if it is unknown, or the module is not installed."""
    if name == "meshwit" or not is_installed_module(module):  # peers compare their protocols instead
        return ""
    version = vars(module).get("__version__")
    return str(version) if isinstance(version, str) else _recorded_version(name)  # torch has a subclass


@lru_cache(4096)
def _recorded_version(name: str) -> str:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError, ValueError:
        return ""


def difference(here: Mapping[str, str], there: Mapping[str, str]) -> str:
    """A package whose versions do not agree, as "numpy 1.26.4, not 2.1.0"; empty if there is none."""
    for name in sorted(here.keys() & there.keys()):
        if here[name].split(".")[:2] != there[name].split(".")[:2]:
            return f"{name} {here[name]}, not {there[name]}"
    return ""
