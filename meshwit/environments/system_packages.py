"""Finds the packages of dpkg and conda that have installed some files. It only reads their records."""

import contextlib
import os
import re
from collections.abc import Iterator, Set
from functools import cache
from pathlib import Path
from typing import Final

import msgspec

from meshwit.environments.package_files import PackageFiles, collect_files
from meshwit.files.python_sources import BYTECODE_FOLDER

DPKG: Final = Path("/var/lib/dpkg")
_CONDA_RECORDS: Final = b"conda-meta"


class _CondaRecord(msgspec.Struct):
    name: str
    files: list[str] = []


def find_owners(files: Set[bytes], programs: Set[bytes] = frozenset(), dpkg: Path = DPKG) -> list[PackageFiles]:
    """Return the packages that have any of these real paths.

    Args:
        programs: for these, add the installed packages of the same source. Debian splits one program into several, so
            that `perl-base` has the interpreter and `perl-modules` its library.
    """
    return [*_find_in_conda(files | programs), *_find_in_dpkg(files | programs, programs, dpkg)]


def _find_in_conda(files: Set[bytes]) -> Iterator[PackageFiles]:
    @cache
    def find_prefix(folder: bytes) -> bytes:
        if os.path.isdir(os.path.join(folder, _CONDA_RECORDS)):
            return folder
        return b"" if (above := os.path.dirname(folder)) == folder else find_prefix(above)

    for prefix in sorted({find_prefix(os.path.dirname(file)) for file in files} - {b""}):
        for path in sorted(Path(os.fsdecode(os.path.join(prefix, _CONDA_RECORDS))).glob("*.json")):
            with contextlib.suppress(OSError, msgspec.MsgspecError):
                record = msgspec.json.decode(path.read_bytes(), type=_CondaRecord)
                listed = [os.path.join(prefix, os.fsencode(name)) for name in record.files]
                if not files.isdisjoint(listed):
                    yield collect_files(record.name, (file for file in listed if BYTECODE_FOLDER.encode() not in file))


def _find_in_dpkg(files: Set[bytes], programs: Set[bytes], dpkg: Path) -> Iterator[PackageFiles]:
    if not files:
        return
    wanted, wanted_programs = _add_old_spellings(files), _add_old_spellings(programs)
    # A list is named `libc6:amd64.list` if its package can be installed for several architectures.
    names = {path: path.stem.partition(":")[0] for path in sorted(dpkg.glob("info/*.list"))}
    owners, with_programs = set[Path](), set[str]()
    for path, name in names.items():
        if not wanted.isdisjoint(listed := _read_lines(path)):
            owners.add(path)
            if not wanted_programs.isdisjoint(listed):
                with_programs.add(name)
    sources = _read_sources(dpkg / "status") if with_programs else {}
    related = {sources.get(name, name) for name in with_programs}
    for path, name in names.items():
        if path in owners or sources.get(name, name) in related:
            yield collect_files(name, _read_lines(path))


def _add_old_spellings(paths: Set[bytes]) -> set[bytes]:
    """A record may name `/bin/sed` although `/bin` has become a link to `/usr/bin`."""
    return {*paths, *(path.removeprefix(b"/usr") for path in paths)}


def _read_lines(file: Path) -> list[bytes]:
    try:
        return file.read_bytes().splitlines()
    except OSError:  # the package has just been removed
        return []


def _read_sources(status: Path) -> dict[str, str]:
    """Return the source of each package whose own name differs from it."""
    sources, name = {}, ""
    for line in _read_lines(status):
        if found := re.match(rb"(Package|Source): (\S+)", line):
            if found[1] == b"Package":
                name = os.fsdecode(found[2])
            else:
                sources[name] = os.fsdecode(found[2])
    return sources
