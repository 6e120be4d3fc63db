"""The `sitecustomize` of each Python in a sandbox. It imports nothing of meshwit, and suits Python 3.7 and later.

The start method `forkserver`, Linux's default since Python 3.14, needs a named socket. `spawn` has the same rules for
programs and needs none, so it takes that place.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType


class _SpawnFinder:
    """Supplies the module that starts a process by `spawn` in place of that for `forkserver`."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name != "multiprocessing.popen_forkserver" or not path:
            return None
        file = os.path.join(path[0], "popen_spawn_posix.py")
        return ModuleSpec(name, SourceFileLoader(name, file), origin=file)


def _run_hidden_module() -> None:
    """Run the installation's own `sitecustomize`, with which Homebrew, for one, finds its packages."""
    spec = PathFinder.find_spec(__name__, [folder for folder in sys.path if folder != os.path.dirname(__file__)])
    if spec is not None and spec.loader is not None:
        module = ModuleType(__name__)
        module.__file__ = spec.origin
        spec.loader.exec_module(module)


if __name__ == "sitecustomize":
    sys.meta_path.insert(0, _SpawnFinder())
    _run_hidden_module()
