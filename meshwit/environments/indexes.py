"""Reads which package indexes pip and uv use on this device.

An installed package does not record its index. So if a caller uses other indexes than PyPI, a name and a version
identify a package only on devices that use them too, unless those indexes cannot provide it.
"""

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.lazy import lazy_module

_request, _names = lazy_module("urllib.request"), lazy_module("packaging.utils")
_configparser, _tomllib = lazy_module("configparser"), lazy_module("tomllib")

_UV_VARIABLES: Final = ("UV_INDEX", "UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "PIP_INDEX_URL")
_PUBLIC: Final = ("https://pypi.org/simple", "https://pypi.python.org/simple")


class _Index(NamedTuple):
    url: str
    packages: list[str] | None = None
    """The packages that are assigned to an explicit index, which serves no others."""


def configured_indexes(project: Path | None = None) -> tuple[str, ...]:
    """The indexes other than PyPI, as `public_address` gives them; also those of a project at or above a folder."""
    return tuple(sorted({public_address(index.url) for index in _all_indexes(project)}.difference(_PUBLIC)))


def index_packages(project: Path | None = None) -> dict[str, tuple[str, ...]]:
    """All packages that an index can provide, by its address. Known for explicit indexes and those in a folder."""
    indexes, found = _all_indexes(project), dict[str, set[str]]()
    unlimited = {public_address(index.url) for index in indexes if index.packages is None}
    for index in indexes:
        if (address := public_address(index.url)) not in unlimited:
            found.setdefault(address, set()).update(index.packages or (), _locked_packages(project, address))
    for address in (url for url in unlimited if url.startswith("file:") or os.path.isabs(url)):
        with contextlib.suppress(OSError):
            entries = os.listdir(_request.url2pathname(re.sub(r"\Afile:(//(localhost)?(?=/))?", "", address)))
            found[address] = {*entries, *(re.split(r"-\d", entry)[0] for entry in entries)}
    return {address: tuple(sorted(set(map(_names.canonicalize_name, names)))) for address, names in found.items()}


def uv_indexes(*, explicit: bool = False) -> list[str]:
    """The URLs that builds use without further options, or else the `explicit` ones."""
    return [index.url for index in _device_indexes() if (index.packages is not None) == explicit]


def _all_indexes(project: Path | None) -> list[_Index]:
    of_project = (index for file in _project_files(project) for index in _read_toml(file))
    return [*_device_indexes(), *map(_Index, pip_indexes()), *of_project]


def _project_files(project: Path | None) -> list[Path]:
    for folder in (project, *project.parents) if project else ():
        if files := list(filter(os.path.isfile, (folder / "uv.toml", folder / "pyproject.toml"))):
            return files
    return []


def _locked_packages(project: Path | None, address: str) -> list[str]:
    """The lock file also covers the sources of a workspace's members."""
    with contextlib.suppress(OSError, ValueError, LookupError, AttributeError, TypeError):
        locked = _tomllib.loads(_project_files(project)[0].with_name("uv.lock").read_text(encoding="utf-8"))["package"]
        return [entry["name"] for entry in locked if public_address(entry["source"].get("registry", "")) == address]
    return []


def _device_indexes() -> list[_Index]:
    files = [os.environ.get("UV_CONFIG_FILE", ""), *(str(folder / "uv" / "uv.toml") for folder in _config_folders())]
    named = " ".join(os.environ.get(name, "") for name in _UV_VARIABLES).split()
    found = [_Index(re.sub(r"\A[\w.-]+=", "", text)) for text in named]
    return found + [index for file in filter(os.path.isfile, files) for index in _read_toml(Path(file))]


def pip_indexes() -> list[str]:
    """The URLs in pip's settings, which uv does not read."""
    folders = [Path(sys.prefix), Path("/etc"), Path.home() / ".pip", *(folder / "pip" for folder in _config_folders())]
    files = [str(folder / name) for folder in folders for name in ("pip.conf", "pip.ini")]
    urls = os.environ.get("PIP_EXTRA_INDEX_URL", "").split()
    chosen = os.environ.get("PIP_CONFIG_FILE", "")
    for file in () if chosen == os.devnull else filter(os.path.isfile, [chosen, *files]):
        with contextlib.suppress(_configparser.Error, ValueError):
            (settings := _configparser.RawConfigParser()).read(file)
            for section in ("global", "install"):
                for option in ("index-url", "extra-index-url", "index_url", "extra_index_url"):
                    urls += settings.get(section, option, fallback="").split()
    return urls


def public_address(url: str) -> str:
    """A URL without credentials, for comparisons and messages."""
    return re.sub(r"(?<=://)[^/]*@|\?.*", "", url).rstrip("/")


def _config_folders() -> list[Path]:
    names = "XDG_CONFIG_HOME", "APPDATA", "PROGRAMDATA"
    given = [*map(os.environ.get, names), *os.environ.get("XDG_CONFIG_DIRS", "/etc/xdg").split(os.pathsep)]
    usual = Path.home() / ".config", Path.home() / "Library" / "Application Support", Path("/etc")
    return [*map(Path, filter(None, given)), *usual]


def _read_toml(file: Path) -> list[_Index]:
    try:
        settings = _tomllib.loads(file.read_text(encoding="utf-8"))
        if file.name != "pyproject.toml":
            return list(_read_uv(settings))
        tools = settings.get("tool", {})
        sources = [source for tool in ("poetry", "pdm") for source in tools.get(tool, {}).get("source", ())]
        found = list(_read_uv(tools.get("uv", {})))
        for source in (source for source in sources if "url" in source):
            assigned = list(_assigned_packages(tools.get("poetry", {}), "source", source.get("name")))
            found.append(_Index(str(source["url"]), assigned if source.get("priority") == "explicit" else None))
        return found
    except OSError, ValueError, AttributeError, TypeError:  # the tools themselves report invalid settings
        return []


def _read_uv(settings: dict[str, Any]) -> Iterator[_Index]:
    for table in (settings, settings.get("pip", {})):
        urls = [table.get("index-url"), *table.get("extra-index-url", ())]
        yield from (_Index(str(url)) for url in urls if url)
        for index in (index for index in table.get("index", ()) if index.get("url")):
            assigned = list(_assigned_packages(settings.get("sources", {}), "index", index.get("name")))
            yield _Index(str(index["url"]), assigned if index.get("explicit") else None)


def _assigned_packages(table: dict[str, Any], field: str, index: str | None) -> Iterator[str]:
    """The packages, at any depth of a table, whose `field` names an index."""
    for name, value in table.items():
        for entry in value if isinstance(value, list) else [value]:
            if isinstance(entry, dict):
                yield from [name] if index and entry.get(field) == index else _assigned_packages(entry, field, index)
