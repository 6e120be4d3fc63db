"""Describes one aspect of a path in a short string, by which a later run of a named map notices a change."""

import ast
import enum
import hashlib
import os
import stat
import warnings
from collections.abc import Iterable
from typing import Final, NamedTuple

from meshwit.files.blob_store import file_hash
from meshwit.files.python_sources import BYTECODE_FOLDER

HASHED_BYTES_MAX: Final = 16 * 1024 * 1024
"""Larger files are compared by size and modification time, since a call may read only a part of them."""
ABSENT: Final = ""
FILLED: Final = "filled"


class InputKind(enum.IntEnum):
    """What was observed. `ARCHIVED` is a file of the module archive.

    `UNKNOWN` is whatever another process has read, or the native code of the package that the observation names.
    """

    CONTENT = 0
    STATUS = 1
    LISTING = 2
    ARCHIVED = 3
    VARIABLE = 4
    UNKNOWN = 5
    APPENDED = 6
    """A file that other calls extend too, so that only its loss is noticed."""
    CODE = 7
    """A module's source, without its comments and layout."""
    NAME = 8
    """The type of what has this name, and the target if it is a link."""
    BLOB = 9
    """The whole content of an output, which gets its modification time only when it reaches the caller."""


class CallInput(NamedTuple):
    """One observation. Paths in the caller's folder are relative.

    A variable has no `stamp`, since it may be a secret. An empty name stands for all variables.
    """

    kind: InputKind
    name: bytes
    stamp: str = ABSENT


def hash_content(data: bytes) -> str:
    """Return the stamp of a small file."""
    return hashlib.blake2b(data, digest_size=16).hexdigest()


def stamp_code(source: bytes) -> str:
    """Return the stamp of a module. Anything but valid source code counts with all its bytes."""
    try:
        with warnings.catch_warnings(action="ignore"):  # its import reports them
            return hash_content(ast.dump(ast.parse(source)).encode())
    except SyntaxError, ValueError, RecursionError:
        return hash_content(source)


def stamp_listing(names: Iterable[str]) -> str:
    """Return the stamp of a folder with these entries."""
    return hash_content(os.fsencode("/".join(sorted(set(names) - {BYTECODE_FOLDER}))))


def stamp_status(size: int, modified_ns: int) -> str:
    """Return the stamp of a file whose content is not compared."""
    return f"{size} {modified_ns}"


def stamp_type(mode: int, target: bytes = b"") -> str:
    """Return the stamp of a name. Only a link has a `target`."""
    return f"link {hash_content(target)}" if target else f"type {stat.S_IFMT(mode)}"


def stamp_path(kind: InputKind, path: str) -> str:
    """Return a string that changes with this aspect of a path."""
    try:
        if kind is InputKind.LISTING:
            return stamp_listing(os.listdir(path))
        if kind is InputKind.NAME:
            mode = os.lstat(path).st_mode
            return stamp_type(mode, os.readlink(os.fsencode(path)) if stat.S_ISLNK(mode) else b"")
        return _stamp_file(kind, path, os.stat(path))
    except OSError, ValueError:
        return ABSENT


def _stamp_file(kind: InputKind, path: str, status: os.stat_result) -> str:
    if not stat.S_ISREG(status.st_mode):
        return stamp_type(status.st_mode)
    if kind is InputKind.APPENDED:
        return FILLED if status.st_size else ABSENT
    if kind is InputKind.STATUS or (kind is InputKind.CONTENT and status.st_size > HASHED_BYTES_MAX):
        return stamp_status(status.st_size, status.st_mtime_ns)
    with open(path, "rb") as file:
        if kind is InputKind.BLOB:
            return file_hash(file)
        return stamp_code(file.read()) if kind is InputKind.CODE else hash_content(file.read())
