"""Describes the environment of a caller. Every stream pays for this, so it reads little package metadata."""

import contextlib
import os
import re
import sys
from collections.abc import Iterable, Iterator
from functools import cache, lru_cache
from pathlib import Path
from types import FunctionType, ModuleType

from meshwit.environments.descriptions import THIS_PYTHON, CallerPython, DeclaredNeeds, PackagePin
from meshwit.environments.indexes import configured_indexes, index_packages
from meshwit.environments.script_metadata import read_metadata
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.lazy import lazy_module

inventory = lazy_module("meshwit.environments.inventory")


def describe_caller(
    own_modules: Iterable[str], declared: DeclaredNeeds | None, *, sends_bytecode: bool
) -> CallerPython:
    """Describe this caller, which consists of `__main__` and `own_modules`. `declared` replaces their needs."""
    folders = package_folders()
    available = _top_level_names(folders, stamp := stamp_of(folders))
    modules = () if declared else filter(None, map(sys.modules.get, ("__main__", *own_modules)))
    used = {origin_of(value) for each in modules for value in _own_values(each)}
    imported = tuple(each for each in available if each in used)
    needs = declared or _main_metadata()
    loaded = tuple(name for name in available if name in sys.modules)
    providers = _plugin_modules(folders, stamp).items()
    plugins = {group: found for group, names in providers if (found := tuple(sorted(names & sys.modules.keys())))}
    return CallerPython(
        version=THIS_PYTHON,
        executable=sys.executable,
        folders=folders,
        stamp=stamp,
        available=available,
        imported=imported,
        declared=needs,
        sends_bytecode=sends_bytecode,
        loaded=loaded,
        plugins=plugins,
        indexes=_indexes()[0],
        index_packages=_indexes()[1],
    )


def describe_interpreter(
    version: str, executable: str, folders: tuple[str, ...], project: Path | None
) -> tuple[CallerPython, dict[str, str]]:
    """Describe an interpreter that has not run yet. Also returns `PythonCommand.versions`."""
    stamp, indexes = stamp_of(folders), configured_indexes(project)
    python = CallerPython(
        version=version,
        executable=executable,
        folders=folders,
        stamp=stamp,
        available=_top_level_names(folders, stamp),
        plugins={group: tuple(sorted(names)) for group, names in _plugin_modules(folders, stamp).items()},
        indexes=indexes,
        index_packages=index_packages(project) if indexes else {},
    )
    from_source = {pin.name: "" for pins in _source_packages(folders, stamp).values() for pin in pins}
    return python, list_versions(folders) | from_source


def list_versions(folders: Iterable[str]) -> dict[str, str]:
    """The version of each package by its normalized name, as the names of metadata folders give it."""
    found: dict[str, str] = {}
    for folder in folders:
        with contextlib.suppress(OSError), os.scandir(folder) as entries:
            for entry in entries:
                if (parts := re.fullmatch(r"(\w[^-]*)-([^-]+).*\.\w+-info", entry.name)) and entry.is_dir():
                    found.setdefault(re.sub(r"[_.]+", "-", parts[1]).lower(), parts[2])
    return found


def top_level_names(folders: tuple[str, ...]) -> tuple[str, ...]:
    """The modules in these package folders."""
    return _top_level_names(folders, stamp_of(folders))


def source_packages() -> dict[str, list[PackagePin]]:
    """The packages that were installed from a folder or a repository, by top-level module."""
    return _source_packages(folders := package_folders(), stamp_of(folders))


def editable_metadata(modules: Iterable[str], folders: tuple[str, ...] | None = None) -> dict[str, Path]:
    """The metadata files of the editable packages that provide these top-level modules, by their relative paths."""
    wanted, folders = set(modules), package_folders() if folders is None else folders
    found = _editable_packages(folders, stamp_of(folders)).items() if wanted else ()
    files = (info / name for info, names in found if names & wanted for name in ("METADATA", "entry_points.txt"))
    return {f"{file.parent.name}/{file.name}": file for file in files if file.is_file()}


def package_folders(search_path: Iterable[str] | None = None) -> tuple[str, ...]:
    """The folders of installed packages, in the order of the search; by default those of this process."""
    entries = sys.path if search_path is None else search_path
    found = (os.path.abspath(each) for each in entries if str(each).endswith(("site-packages", "dist-packages")))
    return tuple(filter(os.path.isdir, dict.fromkeys(found)))


def stamp_of(folders: Iterable[str]) -> tuple[int, ...]:
    """A value that changes when a package is installed or removed."""
    return tuple(os.stat(each).st_mtime_ns for each in folders if os.path.isdir(each))


@lru_cache(1)
def _top_level_names(folders: tuple[str, ...], _stamp: object) -> tuple[str, ...]:
    names: set[str] = set()
    for folder in folders:
        with contextlib.suppress(OSError):
            entries = os.listdir(folder)
            if any(each.endswith("-info") for each in entries):  # without metadata, nothing can be installed elsewhere
                names.update(each.partition(".")[0] for each in entries)
    return tuple(sorted(filter(str.isidentifier, names - {"meshwit", BYTECODE_FOLDER})))


@lru_cache(1)
def _source_packages(folders: tuple[str, ...], _stamp: object) -> dict[str, list[PackagePin]]:
    found: dict[str, list[PackagePin]] = {}
    for info, origin in _read_metadata(folders, "direct_url.json"):
        if re.search(r'"(dir|vcs)_info"', origin) and not re.search(r'"editable":\s*true', origin):
            package = inventory.InstalledPackage(Path(info))
            is_used = inventory.inventory_of(folders).packages[package.name].info == package.info
            for module in package.modules if is_used and package.pin.source and package.name != "meshwit" else ():
                found.setdefault(module, []).append(package.pin)
    return found


@lru_cache(1)
def _editable_packages(folders: tuple[str, ...], _stamp: object) -> dict[Path, set[str]]:
    """The likely top-level modules for each metadata folder: editable packages do not record their files."""
    origins = _read_metadata(folders, "direct_url.json")
    infos = [Path(info) for info, origin in origins if re.search(r'"editable":\s*true', origin)]
    listed = dict(_read_metadata(folders, "top_level.txt")) if infos else {}
    return {info: {info.name.partition("-")[0], *listed.get(str(info), "").split()} for info in infos}


@lru_cache(1)
def _plugin_modules(folders: tuple[str, ...], _stamp: object) -> dict[str, set[str]]:
    found: dict[str, set[str]] = {}
    for _, text in _read_metadata(folders, "entry_points.txt"):
        for group, entries in re.findall(r"(?ms)^\[(.+?)\](.*?)(?=^\[|\Z)", text):
            if not group.endswith("_scripts"):
                found.setdefault(group, set()).update(set(re.findall(r"=\s*(\w+)", entries)) - {"meshwit"})
    return found


def _read_metadata(folders: tuple[str, ...], name: str) -> Iterator[tuple[str, str]]:
    """The metadata folder and the text of each package's file with this name."""
    for folder in folders:
        with contextlib.suppress(OSError):
            for info in (os.path.join(folder, entry) for entry in os.listdir(folder) if entry.endswith(".dist-info")):
                with contextlib.suppress(OSError, ValueError), open(os.path.join(info, name), encoding="utf-8") as file:
                    yield info, file.read()


@cache
def _indexes() -> tuple[tuple[str, ...], dict[str, tuple[str, ...]]]:
    project = Path(sys.prefix).parent if sys.prefix != sys.base_prefix else None
    indexes = configured_indexes(project)
    return indexes, index_packages(project) if indexes else {}


def _own_values(module: ModuleType) -> list[object]:
    names = vars(module).copy()
    shell = getattr(names.get("get_ipython"), "__self__", None)
    injected = getattr(shell, "user_ns_hidden", ())
    return [value for name, value in names.items() if name not in injected]


def origin_of(value: object) -> str:
    """The top-level module that a module, definition or instance belongs to."""
    kind = type(value)  # `isinstance` would evaluate lazy proxies
    if issubclass(kind, ModuleType):
        name = object.__getattribute__(value, "__dict__").get("__name__")
    else:
        name = getattr(value if issubclass(kind, type | FunctionType) else kind, "__module__", "")
    return name.partition(".")[0] if isinstance(name, str) else ""


@cache
def _main_metadata() -> DeclaredNeeds:
    try:
        return DeclaredNeeds(read_metadata(Path(vars(sys.modules["__main__"]).get("__file__") or "")).requirements)
    except OSError, ValueError:  # it has no file, or already runs without valid metadata
        return DeclaredNeeds()
