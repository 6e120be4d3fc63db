"""The files that a task receives with its item, and the form in which its write goes back."""

import hashlib
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.files.file_names import is_valid_name
from meshwit.system import SYSTEM

type SentFile = bytes | Blob | tuple[str, str]
"""A small file, a large one, or the name and message of the error that reading it raised."""
DEFERRED_WRITE: Final = "\0write"
"""Begins the result `(DEFERRED_WRITE, value, arguments)` of a task whose write the leader performs."""
PREPARED_RUN: Final = "\0run"
"""Begins the item `(PREPARED_RUN, item, request)` of a task that runs a program."""
SMALL_BYTES_MAX: Final = 256 * 1024
"""Larger files are blobs. Lower: more files cost a hash, a copy and a request. Higher: a recalled batch wastes more."""
NOT_SENT_AHEAD: Final = "which was not sent ahead"
"""Marks the message of an `UnsentPathError`, whose type does not reach the leader."""
STAND_IN_ROOT: Final = "meshwit-stand-in"
"""The name of a folder above every stand-in."""
_ERRORS: Final = {each.__name__: each for each in (FileNotFoundError, PermissionError, ValueError)}
_UNPORTABLE: Final = re.compile(r'[\x00-\x1f<>:"|?*]')


class UnsentPathError(Exception):
    """A task needs a file of a submitter that is away. It is no OSError, which an activity might handle."""

    def __init__(self, path: str) -> None:
        super().__init__(f"needs {path}, {NOT_SENT_AHEAD}")


def has_deferred_write(result: Any) -> bool:
    """True if a task's result is not final until the leader has written its file."""
    return type(result) is tuple and len(result) == 3 and type(result[0]) is str and result[0] == DEFERRED_WRITE


def sent_content(files: dict[str, SentFile], path: str) -> bytes | Blob:
    """The content that was sent for a path. Raises the error that the job's device had, or PermissionError."""
    match files.get(path):
        case bytes() | Blob() as content:
            return content
        case (kind, message):
            raise _ERRORS.get(kind, OSError)(message)
    raise PermissionError(f'"{path}" was not sent with this task')


def name_sent_file(path: str) -> str:
    """The last part of a path from any system."""
    return re.split(r"[/\\]", path)[-1]


def place_copy(content: bytes | Blob, path: str, folder: Path) -> Path:
    """Put sent content below a folder under its own name, or a similar one if this system refuses that.

    Each path gets a subfolder, since files of different folders may share a name. Raises OSError.
    """
    name, folder = name_sent_file(path), folder / hashlib.sha256(path.encode(errors="surrogatepass")).hexdigest()[:16]
    folder.mkdir(exist_ok=True)
    with suppress(OSError, UnicodeError):  # the name is too long for this disk, or not in its encoding
        if is_valid_name(os.fsencode(name)):
            return _write_copy(content, folder / name)
    return _write_copy(content, folder / ("_" + _UNPORTABLE.sub("_", name)[-60:]))


def _write_copy(content: bytes | Blob, file: Path) -> Path:
    file.unlink(missing_ok=True)
    if isinstance(content, bytes):
        file.write_bytes(content)
        return file
    try:
        SYSTEM.hard_link(content.path, file)
    except OSError:
        shutil.copyfile(content.path, file)
    return file
