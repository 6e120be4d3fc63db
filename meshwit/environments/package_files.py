"""Lists the files of Python's packages and of its standard library, as their own records name them."""

import os
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Final, NamedTuple

from meshwit.environments.inventory import InstalledPackage
from meshwit.files.python_sources import BYTECODE_FOLDER

_BYTECODE: Final = BYTECODE_FOLDER.encode()
_NOT_OF_LIBRARY: Final = (b"site-packages", b"dist-packages", b"test")
"""These folders are in that of the standard library. The last has Python's own tests, and is larger than the rest."""


class PackageFiles(NamedTuple):
    """An installed package of any kind. Its `files` may be links, but their folders are real."""

    name: str
    files: tuple[bytes, ...]


def collect_files(name: str, paths: Iterable[bytes]) -> PackageFiles:
    """Return the package with those of some absolute paths that lead to files."""
    resolve = cache(os.path.realpath)
    real = {os.path.join(resolve(folder), base) for folder, base in map(os.path.split, paths)}
    return PackageFiles(name, tuple(sorted(filter(os.path.isfile, real))))


def list_recorded(package: InstalledPackage) -> PackageFiles:
    """Return the files in the record of a distribution. The packages of a Linux system often have no such record."""
    paths = (os.path.join(package.info.parent, path) for path, _, _ in package.records())
    return collect_files(package.name, map(os.fsencode, paths))


def list_library(name: str, folder: str, data: Iterable[str]) -> PackageFiles:
    """Return a standard library, with the files and folders of the system that it reads."""
    top = os.fsencode(folder)
    parts = [os.path.join(top, entry) for entry in os.listdir(top) if entry not in _NOT_OF_LIBRARY]
    # A folder such as `config-3.13-x86_64-linux-gnu` serves only to compile programs that embed Python.
    parts = [part for part in parts if not os.path.basename(part).startswith(b"config-")]
    return collect_files(name, (file for part in (*parts, *map(os.fsencode, data)) for file in walk_files(part)))


def list_bytecode(package: PackageFiles, cache_tags: Iterable[str]) -> PackageFiles:
    """Return what these versions of Python have compiled from the sources of a package."""
    sources = [os.path.split(file.removesuffix(b".py")) for file in package.files if file.endswith(b".py")]
    endings = [os.fsencode(f".{tag}.pyc") for tag in cache_tags]
    paths = (os.path.join(folder, _BYTECODE, stem + ending) for folder, stem in sources for ending in endings)
    return collect_files(package.name, paths)


def walk_files(top: bytes) -> Iterator[bytes]:
    """Yield a file, or the files below a folder, except bytecode."""
    if os.path.basename(top) == _BYTECODE:
        return
    if not os.path.isdir(top):
        yield top
    for parent, folders, files in os.walk(top):
        folders[:] = [name for name in folders if name != _BYTECODE]
        yield from (os.path.join(parent, name) for name in files)
