"""Lets functions of libraries that open files by themselves say so, as Python's own `open` does.

Such libraries are written in C or Rust, and Python raises no audit event for what they open. On the device of another
program `foreign_files` has to hear of it. So the functions listed here raise the event `open` with their path.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import wraps
from types import ModuleType
from typing import Any, Final

from meshwit.peer.exec.import_watch import ImportWatch

OPENERS: Final[Mapping[str, tuple[str, ...]]] = {
    "av": ("open",),
    "cv2": ("imread", "imreadmulti", "imwrite", "imwritemulti", "VideoCapture", "VideoWriter"),
    "duckdb": ("connect",),
    "fitz": ("open",),
    "h5py": ("File",),
    "lxml.etree": ("parse",),
    "netCDF4": ("Dataset",),
    "onnxruntime": ("InferenceSession",),
    "osgeo.gdal": ("Open", "OpenEx"),
    "PIL.ImageFont": ("truetype",),
    "polars": ("read_csv", "read_ipc", "read_ndjson", "read_parquet", "scan_csv", "scan_ipc", "scan_parquet"),
    "pyarrow": ("OSFile", "memory_map"),
    "pyarrow.csv": ("open_csv", "read_csv", "write_csv"),
    "pyarrow.dataset": ("dataset", "parquet_dataset", "write_dataset"),
    "pyarrow.feather": ("read_feather", "read_table", "write_feather"),
    "pyarrow.json": ("open_json", "read_json"),
    "pyarrow.orc": ("ORCFile", "ORCWriter"),
    "pyarrow.parquet": ("ParquetDataset", "ParquetFile", "ParquetWriter", "read_table", "write_table"),
    "pymupdf": ("open",),
    "rasterio": ("open",),
    "scipy.io": ("mminfo", "mmread", "mmwrite"),
    "SimpleITK": ("ReadImage", "WriteImage"),
    "soundfile": ("SoundFile", "read", "write"),
}
"""Functions and classes by module. Their path is the first argument that is one, or a list that begins with one."""


def install() -> None:
    """Watch these functions in all modules, those that are imported later included."""
    for name in OPENERS:
        if name in sys.modules:
            _watch(sys.modules[name])
    sys.meta_path.insert(0, ImportWatch(OPENERS, _watched_once_loaded))


@contextmanager
def _watched_once_loaded(module: ModuleType) -> Iterator[None]:
    yield
    _watch(module)


def _watch(module: ModuleType) -> None:
    for name in OPENERS[module.__name__]:
        found = getattr(module, name, None)
        if isinstance(found, type):
            try:
                found.__init__ = _telling(found.__init__)  # type: ignore[misc]
                continue
            except TypeError:  # a class written in C
                pass
        if found is not None:
            telling = _telling(found)
            setattr(module, name, telling)
            home = sys.modules.get(getattr(found, "__module__", None) or "")  # where a pickle looks for it
            if getattr(home, name, None) is found:
                setattr(home, name, telling)


def _telling(function: Callable[..., Any]) -> Callable[..., Any]:
    """The function, which raises the audit event `open` for its path."""

    @wraps(function, updated=())
    def call(*arguments: Any, **named: Any) -> Any:
        given = (each[0] if isinstance(each, list) and each else each for each in (*arguments, *named.values()))
        path = next((each for each in given if isinstance(each, str | os.PathLike)), None)
        if path is not None and "://" not in os.fspath(path):
            sys.audit("open", os.fspath(path), None, 0)
        return function(*arguments, **named)

    return call
