"""Make native libraries raise audit events when they open files, as Python's `open` does.

C and Rust libraries bypass Python's audit hooks, which `file_guard` relies on for remote calls. The functions
listed here are wrapped to raise the `open` event with their path.
"""

import fnmatch
import io
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial, wraps
from itertools import takewhile
from types import ModuleType
from typing import Any, Final

from meshwit.lazy import lazy_pattern
from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE
from meshwit.pycall.worker.import_watch import ImportWatch
from meshwit.pycall.worker.redirection.databases import DATABASE, watch_connections

OPENERS: Final[Mapping[str, tuple[str, ...]]] = {
    "av": ("open",),
    "cv2": ("imread", "imreadmulti", "imwrite", "imwritemulti", "VideoCapture", "VideoWriter"),
    "duckdb": (
        "read_*",
        "from_csv_auto",
        "from_parquet",
        "write_csv",
        "DuckDBPyConnection.read_*",
        "DuckDBPyConnection.from_csv_auto",
        "DuckDBPyConnection.from_parquet",
        "DuckDBPyRelation.write_*",
        "DuckDBPyRelation.to_csv",
        "DuckDBPyRelation.to_parquet",
    ),
    "fitz": ("open",),
    "h5py": ("File",),
    "lxml.etree": ("parse",),
    "netCDF4": ("Dataset",),
    "onnxruntime": ("InferenceSession",),
    "osgeo.gdal": ("Open", "OpenEx"),
    "PIL.ImageFont": ("truetype",),
    "polars": ("read_[!d]*", "read_delta", "scan_*", "DataFrame.write_*", "LazyFrame.sink_*"),
    "pyarrow": ("OSFile", "memory_map"),
    "pyarrow.csv": ("open_csv", "read_csv", "write_csv"),
    "pyarrow.dataset": ("dataset", "parquet_dataset", "write_dataset"),
    "pyarrow.feather": ("read_feather", "read_table", "write_feather"),
    "pyarrow.fs": (
        "FileSelector",
        "copy_files",
        "LocalFileSystem.open_*",
        "LocalFileSystem.*_file*",
        "LocalFileSystem.*_dir*",
        "LocalFileSystem.move",
    ),
    "pyarrow.json": ("open_json", "read_json"),
    "pyarrow.orc": ("ORCFile", "ORCWriter"),
    "pyarrow.parquet": ("ParquetDataset", "ParquetFile", "ParquetWriter", "read_*", "write_*"),
    "pymupdf": ("open",),
    "python_calamine": ("load_workbook", "CalamineWorkbook.from_path", "CalamineWorkbook.from_object"),
    "rasterio": ("open",),
    "scipy.io": ("mminfo", "mmread", "mmwrite"),
    "SimpleITK": ("ReadImage", "WriteImage"),
    "soundfile": ("SoundFile", "read", "write"),
    "torch": ("from_file",),
}
"""Functions and classes by module. The path is the first argument that is a path, or a list starting with one."""
HOLDERS: Final = frozenset({"pyarrow._fs"})
"""Modules whose objects represent files, as in a dataset; unpickling one counts as file access."""
QUERIES: Final[Mapping[str, tuple[str, ...]]] = {
    "duckdb": tuple(
        f"{owner}{name}"
        for owner in ("", "DuckDBPyConnection.", "DuckDBPyRelation.")
        for name in ("execute", "executemany", "from_query", "query", "sql", "table")
    ),
    "polars": ("sql", "SQLContext.execute"),
}
"""Functions that take SQL, which names files in quotes or among its parameters."""
_READER: Final = r"\b(?:read_\w+|\w+_scan|parquet_\w+|sniff_csv|st_read|glob)\s*+\([\s\[]*+"
_IN_QUERY: Final = lazy_pattern(
    rf"{_READER}'([^']+)"
    r"""|\b(?:from|join|to|attach|database)\s++['"]([^'"./\\]*+[^'"]+)"""
    r"|(?:'|^)((?:~|[A-Z]:)?[/\\][^'%]+\.(?:[ct]sv|parquet|(?:nd)?jsonl?|xlsx|(?:duck)?db|gz))(?:'|$)",
    re.IGNORECASE,
)
"""A path in a reader function or after a keyword, or a table's full path anywhere."""
_COMPUTED: Final = lazy_pattern(rf"{_READER}[^']|\bcopy\s+\w+\s+from\s+[?$]|\bto\s+[?$]", re.IGNORECASE)
"""A path that a parameter or an expression gives."""
_SCAN: Final = lazy_pattern(r"SCAN \[(?!\d+ in-mem)([^\],]*)")
OF_PATHS: Final = lazy_pattern(r"file|path|source|where|dir|database|dest|font|workbook|target|^(?:name|fp)$", re.I)
"""Argument names that may hold paths, unlike `compression="zstd"`."""
_HAS_FOLDER: Final = lazy_pattern(r"\w[/\\]\w")
_IMMUTABLE: Final = 1 << 8
"""`Py_TPFLAGS_IMMUTABLETYPE`."""
type _Wrapper = Callable[[Callable[..., Any]], Callable[..., Any]]
type _Tables = tuple[tuple[Mapping[str, tuple[str, ...]], _Wrapper], ...]
_adapters: Final[list[Callable[[Any], Any]]] = []


def install() -> None:
    """Watch these functions in all modules, those that are imported later included."""
    wrap_functions(_WATCHED, keeps_classes=False)


def wrap_functions(tables: _Tables, *, keeps_classes: bool = True) -> None:
    """Replace the functions of each table by what its wrapper returns, also in modules that are imported later.

    Args:
        keeps_classes: no function takes the place of a class that is written in C. That breaks `isinstance`, which is
            acceptable only for a call that is then repeated.
    """
    watch = partial(_watch, tables, keeps_classes=keeps_classes)
    modules = {module for table, _ in tables for module in table}
    for name in sorted(modules & sys.modules.keys(), reverse=True):  # a package takes names from its modules
        watch(sys.modules[name])
    sys.meta_path.insert(0, ImportWatch(modules, partial(_watched_once_loaded, watch)))


def adapt_paths(adapt: Callable[[Any], Any]) -> None:
    """Pass the path that one of the `OPENERS` gets through a function, from now on."""
    _adapters.append(adapt)


@contextmanager
def _watched_once_loaded(watch: Callable[[ModuleType], None], module: ModuleType) -> Iterator[None]:
    yield
    watch(module)


def _watch(tables: _Tables, module: ModuleType, *, keeps_classes: bool) -> None:
    for table, wrapper in tables:
        for qualified_name in table.get(module.__name__, ()):
            within, _, pattern = qualified_name.rpartition(".")
            owner = _patchable_class(module, within) if within else module
            for name in fnmatch.filter(dir(owner), pattern) if "*" in pattern else [pattern]:
                with suppress(TypeError, AttributeError):  # this version lacks it
                    _replace(owner, name, wrapper, keeps_classes=keeps_classes)


def _patchable_class(module: ModuleType, name: str) -> object:
    """A patchable version of a module's class. An immutable one is replaced by a subclass with the same instances."""
    found = getattr(module, name, None)
    if isinstance(found, type) and found.__flags__ & _IMMUTABLE:
        with suppress(TypeError):
            kind = type("SameInstances", (type(found),), {"__instancecheck__": lambda _, each: isinstance(each, found)})
            setattr(module, name, kind(name, (found,), {"__module__": module.__name__}))
    return getattr(module, name, None)


def _replace(owner: object, name: str, wrapper: _Wrapper, *, keeps_classes: bool) -> None:
    found = getattr(owner, name)
    if isinstance(found, type):
        with suppress(TypeError):  # a class written in C
            found.__init__ = wrapper(found.__init__)  # type: ignore[misc]
            return
        if keeps_classes:
            return
    reporting = wrapper(found)
    setattr(owner, name, reporting)
    home = sys.modules.get(getattr(found, "__module__", None) or "")  # where a pickle looks for it
    if getattr(home, name, None) is found and not isinstance(found, type):  # extensions import classes from there
        setattr(home, name, reporting)


def _notify(paths: Iterable[str], event: str = "open") -> None:
    for path in paths:
        if "://" not in path:
            sys.audit(event, os.path.expanduser(path), None, 0)


def _audit_open(function: Callable[..., Any], event: str = "open") -> Callable[..., Any]:
    """Wrap a function to raise an audit event for its path."""

    @wraps(function, updated=())
    def call(*arguments: Any, **named: Any) -> Any:
        values = *arguments, *(value for name, value in named.items() if OF_PATHS.search(name))
        unopened = takewhile(lambda each: not isinstance(each, io.IOBase), values)
        given, *others = [each for each in unopened if _is_path(_as_list(each)[0])] or [None]
        adapted = list(map(_adapt, given)) if isinstance(given, list) else _adapt(given)
        if _adapters and given is not None:
            arguments = tuple(adapted if each is given else each for each in arguments)
            named = {name: adapted if value is given else value for name, value in named.items()}
        _notify(map(os.fspath, filter(_is_path, _as_list(adapted))), event)
        if adapted != given:  # nothing translates a second path, such as the target of a copy
            _notify(os.fspath(each) for each in others if _is_path(each) and _HAS_FOLDER.search(os.fspath(each)))
        return function(*arguments, **named)

    return call


def _adapt(path: Any) -> Any:
    for adapt in _adapters:
        path = adapt(path)
    return path


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) and value else [value]


def _is_path(value: object) -> bool:
    return isinstance(value, str | os.PathLike)


def _audit_query(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function to audit the paths in its query."""

    @wraps(function, updated=())
    def call(*arguments: Any, **named: Any) -> Any:
        for text in (each for each in (*arguments, *named.values()) if isinstance(each, str)):
            _notify(["of a query"] if _COMPUTED.search(text) else (), PROGRAM_FILE)
            _notify(map("".join, _IN_QUERY.findall(text)), DATABASE if "attach" in text.lower() else "open")
        caller = sys._getframe(1)  # a query finds tables among the variables of the frame that makes it
        variables = {**caller.f_locals, "__query": partial(function, *arguments, **named)}
        return eval("__query()", caller.f_globals, variables)

    return call


def _audit_lazy_frame(restore: Callable[..., Any]) -> Callable[..., Any]:
    """Audit the paths in the caller's polars lazy frame as it is unpickled."""

    def call(frame: Any, state: object) -> None:
        restore(frame, state)
        try:
            paths = _SCAN.findall(frame.explain(optimized=False))
        except Exception:  # polars raises several kinds for a file that is not here
            paths = [""]
        _notify(["of a lazy frame"] if "" in paths else (), PROGRAM_FILE)
        _notify(paths)

    return call


def _audit_linked_data(initialize: Callable[..., Any]) -> Callable[..., Any]:
    """Audit an HDF5 data set whose values are in other files. HDF5 reads a missing one as fill values."""

    @wraps(initialize, updated=())
    def call(dataset: Any, *arguments: Any, **named: Any) -> None:
        initialize(dataset, *arguments, **named)
        if dataset.is_virtual or dataset.external:
            sources = [source.file_name for source in dataset.virtual_sources()] if dataset.is_virtual else []
            _notify_linked(dataset.file.filename, [*sources, *(name for name, *_ in dataset.external or ())])

    return call


def _audit_external_link(lookup: Callable[..., Any]) -> Callable[..., Any]:
    """Audit an HDF5 link to another file. `get` takes a missing one for a missing key."""

    @wraps(lookup, updated=())
    def call(group: Any, *arguments: Any, **named: Any) -> Any:
        try:
            return lookup(group, *arguments, **named)
        except KeyError as error:
            if "open file" in str(error) or "external" in str(error):
                _notify([f"that {group.file.filename} links to"], PROGRAM_FILE)
            raise

    return call


def _notify_linked(file: str, targets: Iterable[str]) -> None:
    """Files that `file` refers to may refer to others in turn, so those in the caller's folder cannot be fetched."""
    paths = [os.path.abspath(os.path.join(os.path.dirname(file), target)) for target in targets if target != "."]
    if any(path.startswith(os.path.join(os.getcwd(), "")) or _adapt(path) != path for path in paths):
        _notify([f"that {file} links to"], PROGRAM_FILE)
    _notify(paths)


_WATCHED: Final[_Tables] = (
    (OPENERS, _audit_open),
    ({"duckdb": ("connect",)}, partial(_audit_open, event=DATABASE)),
    (QUERIES, _audit_query),
    ({"polars": ("LazyFrame.__setstate__",)}, _audit_lazy_frame),
    ({"h5py": ("Dataset.__init__",)}, _audit_linked_data),
    ({"h5py": ("Group.__getitem__", "Group._get")}, _audit_external_link),
    ({"sqlite3.dbapi2": ("connect",)}, partial(watch_connections, _adapt)),
    ({"sqlite3": ("connect",)}, lambda _: sys.modules["sqlite3.dbapi2"].connect),
)
