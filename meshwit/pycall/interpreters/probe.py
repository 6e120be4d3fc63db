"""Prints what an interpreter has, and what a command's scripts import, without running any of them.

It runs in the command's interpreter, since only that knows its own syntax and import hooks. That may be Python 3.9,
and may lack meshwit. The request arrives on stdin; see `probing`.
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import sys
import sysconfig
from pathlib import Path
from typing import Any


def _load(root: str, name: str) -> Any:
    """Import one module of meshwit without its packages."""
    spec = importlib.util.spec_from_file_location(name, os.path.join(root, *name.split(".")) + ".py")
    assert spec is not None and spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _list_data() -> list[str]:
    """Return where the standard library looks for media types, time zones and certificates."""
    paths = list(importlib.import_module("mimetypes").knownfiles)
    with contextlib.suppress(ImportError):
        paths += importlib.import_module("zoneinfo").TZPATH
    with contextlib.suppress(ImportError):
        defaults = importlib.import_module("ssl").get_default_verify_paths()
        paths += filter(None, (defaults.cafile, defaults.capath))
    return paths


def _describe(root: str, scripts: list[tuple[str, str | None]]) -> dict[str, object]:
    loaded = [getattr(module, "__file__", None) for name, module in list(sys.modules.items()) if name != "__main__"]
    _load(root, "meshwit.pycall.own_code")
    _load(root, "meshwit.pycall.interpreters.source_strings")
    reader = _load(root, "meshwit.pycall.interpreters.script_imports")
    found = []
    for path, source in scripts:
        with contextlib.suppress(OSError, ValueError):  # the run reports it
            found.append(reader.ScriptImports(Path(path), source))
    return {
        "implementation": sys.implementation.name,
        "version": "{}.{}{}".format(*sys.version_info[:2], "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""),
        "executable": sys.executable,
        "prefix": sys.prefix,
        "is_virtual": sys.prefix != sys.base_prefix,
        "path": [entry for entry in sys.path if entry != os.path.dirname(os.path.realpath(__file__))],
        "library": os.path.dirname(contextlib.__file__),
        "cache_tag": sys.implementation.cache_tag or "",
        "start_files": [file for file in loaded if isinstance(file, str)],
        "data": [] if scripts else _list_data(),
        "packages": [name for imports in found for name in imports.packages],
        "required": [name for imports in found for name in imports.required],
        "missing": [name for imports in found for name in imports.missing],
        "own": {name: str(path) for imports in found for name, path in imports.own.items()},
        "files": [str(file) for imports in found for file in imports.files],
        "paths": sorted({path for imports in found for path in imports.paths}),
        "commands": sorted({string for imports in found for string in imports.commands}),
    }


if __name__ == "__main__":
    sys.dont_write_bytecode = True
    print("\n" + json.dumps(_describe(**json.load(sys.stdin))))
