"""Finds the POSIX shell and tools of Git for Windows. Its recommended setup puts only `git` itself on the `PATH`."""

import os
import shutil
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM

_CONVERSION: Final = "MSYS2_ARG_CONV_EXCL"


def with_git_tools(variables: Mapping[str, str], *, come_first: bool = False) -> dict[str, str]:
    """Return variables whose `PATH` has these tools, if this device has them and no other `sh`.

    Unless they `come_first`, a name such as `sort` keeps the meaning that it has in the user's own terminal.
    """
    search_path = variables.get("PATH", "")
    if SYSTEM.name != "windows" or not (folder := _find_folder(search_path)):
        return dict(variables)
    folders = (folder, search_path) if come_first else (search_path, folder)
    # Git's shell would turn an argument such as `/R` into a path. Only a user of that shell expects this.
    literal = {} if "MSYSTEM" in variables else {_CONVERSION: "*"}
    return {**literal, **variables, "PATH": os.pathsep.join(filter(None, folders))}


def find_program(name: str, search_path: str | None = None) -> str | None:
    """Act as `shutil.which`, but find what a run would, which includes these tools."""
    search_path = os.environ.get("PATH", os.defpath) if search_path is None else search_path
    return shutil.which(name, path=with_git_tools({"PATH": search_path})["PATH"])


@lru_cache(8)
def _find_folder(search_path: str) -> str:
    if shutil.which("sh", path=search_path):
        return ""
    git = shutil.which("git", path=search_path)
    roots = list(Path(git).resolve().parents)[1:3] if git else []  # it is in `cmd`, `bin` or `mingw64\bin`
    roots += [Path(folder, "Git")] if (folder := os.environ.get("PROGRAMFILES")) else []
    return next((str(root / "usr" / "bin") for root in roots if (root / "usr" / "bin" / "sh.exe").is_file()), "")
