"""Lists what Linux reads to start a program, so that it can be sent ahead before it has run.

Folders are listed too. Their names prove to a view that a file is absent, wherever a shell or the loader looks for it.
"""

import glob
import itertools
import mmap
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

from meshwit.system.known_tools import DRIVER_LIBRARIES
from meshwit.system.mounting.shared_libraries import list_loaded_parts, list_search_folders, list_system_folders

_READ_AT_START: Final = (
    "/bin/sh",
    "/etc/ld.so.*",
    "/etc/selinux/config",
    "/etc/ssl/openssl.cnf",
    "/lib*/ld-*",
    "/usr/lib*/gconv/gconv-modules.cache",
    "/usr/lib/*/gconv/gconv-modules.cache",
    "/usr/lib/ssl/openssl.cnf",
)
_SEARCHED_BY_MANY: Final = ("/usr/local/etc", "/usr/local/lib", "/usr/local/share", "/usr/share")
_SEARCHED_IN_HOME: Final = (".cache", ".config", ".local/lib", ".local/share")
"""Programs look for their plugins and settings in these folders, whose names mostly prove that there are none."""
_NAME_SERVICES: Final = (
    "/var/run/nscd",
    "/var/lib/sss",
    "/var/lib/misc",
    "/etc/userdb",
    "/usr/lib/userdb",
    "/run/userdb",
)
"""The C library tries these to look up a user, as `ls -l` does, and bash when it starts without `SHELL`."""
_NAME_MODULES: Final = ("/usr/lib*/libnss_*.so.2", "/usr/lib/*/libnss_*.so.2")
"""It loads these for the same purpose, although no program lists them among its libraries."""
_READ_FOR_LANGUAGE: Final = (
    "/usr/lib/locale/locale-archive",
    "/usr/lib/locale/{}[._]*/**",
    "/usr/share/locale/locale.alias",
    "/usr/share/locale*/{}/**",
    "/usr/share/locale*/{}_*/**",
    "/usr/share/locale*",
)
_RESOURCE_FOLDERS: Final = (b"lib", b"lib64", b"lib/*-linux-*", b"libexec", b"share")
"""Beside `bin`, these hold a folder for each program that has modules or data."""
_LIBRARY_NAME: Final = re.compile(rb"lib[\w+-]{1,60}\.so[.\d]{0,12}(?=\0)")
_LINKS_MAX: Final = 40
"""The kernel follows no more links than this."""


def list_program_files(programs: Iterable[bytes], variables: Mapping[str, str]) -> Iterator[bytes]:
    """Yield the real paths of programs, of their libraries and locales, and of the links that lead to them."""
    modules = [file for pattern in _NAME_MODULES for file in glob.glob(os.fsencode(pattern))]
    yield from follow_paths(map(os.fsencode, _list_settings(variables)))
    yield from list_libraries((*programs, *modules), variables)


def list_libraries(files: Iterable[bytes], variables: Mapping[str, str]) -> Iterator[bytes]:
    """Yield the real paths that lead to some files, and to the libraries of those that are binaries."""
    library_path, known = os.fsencode(variables.get("LD_LIBRARY_PATH", "")), set[bytes]()
    paths, folders = list[bytes](), dict[bytes, None]()
    for file in files:
        paths.append(file)
        for part, _ in list_loaded_parts(os.path.realpath(file), library_path, known):
            paths.append(part)
            folders |= dict.fromkeys(list_search_folders(part, library_path))
    variants = (glob.glob(glob.escape(folder) + b"/glibc-hwcaps/**", recursive=True) for folder in folders)
    return follow_paths((*paths, *folders, *itertools.chain.from_iterable(variants)))


def list_own_library_folders(program: bytes) -> list[bytes]:
    """Return the folders in which a binary asks the loader to search."""
    binaries = [part for part, _ in itertools.islice(list_loaded_parts(os.path.realpath(program), b"", set()), 1)]
    return [
        folder for part in binaries for folder in list_search_folders(part, b"") if folder not in list_system_folders()
    ]


def list_mentioned_libraries(module: bytes) -> list[bytes]:
    """Return the libraries of the system whose names are in a compiled module of Python, which may load them later."""
    try:
        is_module = module.endswith(b".so") and b"-packages/" in module
        return _find_mentioned(module, os.stat(module).st_mtime_ns) if is_module else []
    except OSError, ValueError:  # an empty file cannot be mapped
        return []


@lru_cache(4096)
def _find_mentioned(file: bytes, _version: int) -> list[bytes]:
    with open(file, "rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as content:
        names = {name for name in _LIBRARY_NAME.findall(content) if not DRIVER_LIBRARIES.matches(name)}
    paths = (os.path.join(folder, name) for folder in list_system_folders() for name in sorted(names))
    return list(filter(os.path.isfile, paths))


def list_resource_folders(programs: Iterable[bytes]) -> list[bytes]:
    """Return the folders in which programs may have modules or data, such as `/usr/share/perl5` for `/usr/bin/perl`."""
    found = set[bytes]()
    for folder, name in map(os.path.split, programs):
        prefix, stem = os.path.dirname(folder), re.sub(rb"[-.\d]+$", b"", name)
        # What the owner adds to a program of the system is installed in `/usr/local`.
        for top in (prefix, b"/usr/local") if prefix == b"/usr" else (prefix,):
            for kind in _RESOURCE_FOLDERS:
                matches = glob.glob(os.path.join(glob.escape(top), kind, glob.escape(stem) + b"*", b""))
                found.update(each for each in matches if re.search(rb"%s[-.\d]*[/\\]\Z" % re.escape(stem), each))
    return sorted(map(os.path.realpath, found))


def follow_paths(paths: Iterable[bytes]) -> Iterator[bytes]:
    """Yield each path that the kernel visits on its way to those of some paths that are absolute."""
    return (step for path in filter(os.path.isabs, dict.fromkeys(paths)) for step in _follow_links(path))


def _list_settings(variables: Mapping[str, str]) -> Iterator[str]:
    yield from (variables.get(name, "") for name in ("BASH_ENV", "HOME", "OLDPWD", "PWD", "TMPDIR"))
    yield from _SEARCHED_BY_MANY
    yield from (os.path.join(variables.get("HOME", ""), name) for name in _SEARCHED_IN_HOME)
    if zone := variables.get("TZ", "").removeprefix(":"):
        yield os.path.join("/usr/share/zoneinfo", zone)
    locales = ":".join(value for name, value in variables.items() if name.startswith(("LANG", "LC_")))
    languages = set(re.findall(r"(?:^|:)([A-Za-z]+)", locales))
    patterns = [pattern.format(language) for language in languages for pattern in _READ_FOR_LANGUAGE]
    for pattern in (*_READ_AT_START, *_NAME_SERVICES, *patterns):
        # A path that does not exist counts too, since the folders on the way to it prove that.
        yield from glob.glob(pattern, recursive=True) if "*" in pattern else [pattern]


def _follow_links(path: bytes) -> Iterator[bytes]:
    reached, names, links = b"/", path.split(b"/"), 0
    while names and links < _LINKS_MAX:
        yield (step := os.path.normpath(os.path.join(reached, names.pop(0))))
        if os.path.islink(step):
            names = os.path.join(reached, os.readlink(step)).split(b"/") + names
            reached, links = b"/", links + 1
        else:
            reached = step
