"""Reads which package indexes pip and uv use on this device.

An installed package does not record its index. So if a caller uses other indexes than PyPI, a name and a version
identify a package only on devices that use them too.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from meshwit.lazy import lazy_module

_configparser, _tomllib = lazy_module("configparser"), lazy_module("tomllib")

_UV_VARIABLES: Final = ("UV_INDEX", "UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "PIP_INDEX_URL")
_PUBLIC: Final = ("https://pypi.org/simple", "https://pypi.python.org/simple")


def configured_indexes(project: Path | None = None) -> tuple[str, ...]:
    """The indexes other than PyPI, as `public_address` gives them; also those of a project at or above a folder."""
    found = [*uv_indexes(), *pip_indexes()]
    for folder in (project, *project.parents) if project else ():
        if files := list(filter(os.path.isfile, (folder / "uv.toml", folder / "pyproject.toml"))):
            found += [url for file in files for url in _read_toml(file)]
            break
    return tuple(sorted(set(map(public_address, found)).difference(_PUBLIC)))


def uv_indexes() -> list[str]:
    """The URLs that builds use without further options."""
    files = [os.environ.get("UV_CONFIG_FILE", ""), *(str(folder / "uv" / "uv.toml") for folder in _config_folders())]
    named = " ".join(os.environ.get(name, "") for name in _UV_VARIABLES).split()
    urls = [re.sub(r"\A[\w.-]+=", "", text) for text in named]
    return urls + [url for file in filter(os.path.isfile, files) for url in _read_toml(Path(file))]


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


def _read_toml(file: Path) -> list[str]:
    try:
        settings = _tomllib.loads(file.read_text(encoding="utf-8"))
        if file.name != "pyproject.toml":
            return list(_uv_urls(settings))
        tools = settings.get("tool", {})
        sources = [source for tool in ("poetry", "pdm") for source in tools.get(tool, {}).get("source", ())]
        return [*_uv_urls(tools.get("uv", {})), *(str(source["url"]) for source in sources if "url" in source)]
    except (OSError, ValueError, AttributeError, TypeError):  # the tools themselves report invalid settings
        return []


def _uv_urls(settings: dict[str, Any]) -> Iterator[str]:
    for table in (settings, settings.get("pip", {})):
        urls = [table.get("index-url"), *table.get("extra-index-url", ())]
        yield from map(str, filter(None, urls + [index.get("url") for index in table.get("index", ())]))
