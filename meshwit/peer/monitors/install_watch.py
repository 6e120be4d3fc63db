"""Detect controllers installed, replaced, edited or removed since this process loaded its own. Adapter.

Installers add and remove folders, and editors write files, so timestamps reveal their work cheaply.
"""

import os
import sys
from collections.abc import Mapping

import meshwit
from meshwit.plugins.packages import ControllerPackage, describe_change, installed_packages


class InstallWatch:
    """Compares what is installed with what was loaded.

    Args:
        loaded: see `Registry.packages`.
    """

    def __init__(self, loaded: Mapping[str, ControllerPackage]) -> None:
        self._loaded = _third_party_packages(loaded)
        files = {each.path for package in self._loaded.values() for each in package.contents}
        self._paths = sorted(files | set(map(os.path.dirname, files)))
        self._seen: list[int] = []
        self._compared: list[int] = []
        self._changes = ""

    def is_unchanged(self) -> bool:
        """True if `look` would find nothing. It reads no file."""
        return not self._changes and self._compared == self._read_times()

    def look(self) -> str:
        """Describe what changed: `lottery 0.2.0`; empty if nothing did, or an installer may still be running."""
        now = self._read_times()
        settled, self._seen = now == self._seen, now
        if settled and now != self._compared:
            self._compared = now
            self._changes = self._compare()
        return self._changes if settled else ""

    def _read_times(self) -> list[int]:
        return [_changed_ns(path) for path in (*sys.path, *self._paths)]

    def _is_loaded(self, name: str, installed: ControllerPackage) -> bool:
        loaded = self._loaded.get(name)
        return loaded is not None and loaded.build == installed.build and not describe_change(loaded)

    def _compare(self) -> str:
        installed = _third_party_packages(installed_packages())
        new = [f"{one.distribution} {one.version}" for name, one in installed.items() if not self._is_loaded(name, one)]
        gone = [f"{one.distribution} was removed" for name, one in self._loaded.items() if name not in installed]
        return ", ".join(sorted({*new, *gone}))


def _third_party_packages(packages: Mapping[str, ControllerPackage]) -> dict[str, ControllerPackage]:
    """Packages from distributions other than meshwit."""
    return {name: package for name, package in packages.items() if name != meshwit.__name__}


def _changed_ns(path: str) -> int:
    try:
        return os.stat(path or ".").st_mtime_ns
    except OSError:
        return 0
