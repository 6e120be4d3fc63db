"""Read scripts from files, folders and stdin."""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from meshwit.client.errors import CommandError
from meshwit.files.text_encodings import decode_unicode
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import difflib
else:
    difflib = lazy_module("difflib")

STDIN = "-"


class ScriptSource(NamedTuple):
    """The text of a script, and its name in messages; `path` is None for stdin."""

    text: str
    name: str
    path: Path | None


def read_source(name: str) -> ScriptSource:
    """Read a script; `-` is stdin. Raises CommandError if it does not exist or is not text."""
    if name == STDIN:
        return ScriptSource(decode_source(sys.stdin.buffer.read(), "stdin"), "<stdin>", None)
    path = Path(name)
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        raise CommandError(f"there is no file {name}", _suggest_files(path)) from None
    except OSError as reason:
        if os.path.isdir(path):  # Windows reports a lack of permission
            raise CommandError(f"{name} is a folder, a script is needed", _suggest_scripts(path)) from None
        raise CommandError(f"cannot read {name}: {reason.strerror}") from None
    return ScriptSource(decode_source(data, name), name, path)


def expand_folders(names: Sequence[str]) -> list[str]:
    """Replace each folder by the scripts in it, sorted. Raises CommandError for a folder without scripts."""
    found: list[str] = []
    for name in SYSTEM.expand_patterns(names):
        if name != STDIN and Path(name).is_dir():
            scripts = sorted(str(path) for path in Path(name).rglob("*.wit"))
            if not scripts:
                raise CommandError(f"there is no .wit file in the folder {name}")
            found += scripts
        else:
            found.append(name)
    return list(dict.fromkeys(found))


def decode_source(data: bytes, name: str) -> str:
    """The text of a script or of parameters, in UTF-8 or, as Notepad and PowerShell save it, UTF-16.

    Raises CommandError.
    """
    try:
        return decode_unicode(data, name).replace("\r\n", "\n")
    except ValueError as reason:
        place = str(reason).partition(": ")[2].partition(";")[0]
        raise CommandError(f"{name} is not UTF-8 text: {place}: save it as UTF-8") from None


def _suggest_files(path: Path) -> str:
    try:
        names = [one.name for one in path.parent.glob("*.wit")]
    except OSError:
        return ""
    near = difflib.get_close_matches(path.name, names, n=1)
    return f"did you mean {path.parent / near[0]}?" if near else ""


def _suggest_scripts(folder: Path) -> str:
    names = sorted(str(one) for one in folder.glob("*.wit"))
    return f"available: {', '.join(names[:5])}" if names else ""
