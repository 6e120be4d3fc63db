"""Archive the caller's modules so other devices can import them under the same names.

Includes loaded modules outside Python and its installed packages (so editable packages too), all files of their
packages, and the caller's sibling modules, which may be imported later. Archives are reproducible, so each is sent
once per device.
"""

import contextlib
import io
import os
import sys
import threading
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final
from zipimport import zipimporter

from meshwit.environments.caller import editable_metadata
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.pycall.caller_state.module_edits import file_state
from meshwit.pycall.caller_state.state_capture import edited_modules, own_module_names, own_modules
from meshwit.pycall.own_code import is_own_file
from meshwit.pycall.worker.loaded_code import is_compiled

PACKAGE_BYTES_MAX: Final = 32 * 1024 * 1024
"""A larger package is sent without its data, and without the modules that are not loaded."""
BESIDE_MAX: Final = 256
"""A folder with more modules is not treated as the caller's."""
_TIME: Final = (1980, 1, 1, 0, 0, 0)


class ModuleArchive:
    """The archive of the caller's modules, rebuilt when a file changes."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._made_of: object = None
        self._data = b""

    def current(self) -> bytes:
        """The loaded code, and other files as they are now; empty if the caller has no modules of its own."""
        files = dict(sorted(_own_files().items()))
        loaded = own_modules()
        edited = {loaded[name]: code for name, code in edited_modules().items() if name in loaded}
        zipped = _zipped_modules(loaded)
        made_of = files, [file_state(str(file)) for file in files.values()], edited
        with self._lock:
            if made_of != self._made_of:
                self._data = _pack(files, edited, zipped) if files else b""
                self._made_of = made_of
            return self._data


MODULES: Final = ModuleArchive()
"""Process-wide instance."""


def archive_of(modules: Mapping[str, Path], described: Iterable[str]) -> bytes:
    """An archive of top-level modules and packages, with the metadata of the `described` ones; empty without any."""
    files = editable_metadata(described)
    for name, path in modules.items():
        found = _package_files(name, path) if path.is_dir() else {name + "".join(path.suffixes): path}
        if not found and any(_files_in(path)):
            found = {
                f"{name}/{file.relative_to(path).as_posix()}": file for file in _files_in(path) if file.suffix == ".py"
            }
        files |= found
    return _pack(files, {}, {}) if files else b""


def _pack(files: dict[str, Path], edited: dict[Path, bytes], zipped: dict[str, zipimporter]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, file in files.items():
            with contextlib.suppress(OSError):  # it is gone, or within a zip file
                data = edited[file] if file in edited else file.read_bytes()
                place = f"{name}c" if file in edited and is_compiled(data) else name
                archive.writestr(zipfile.ZipInfo(place, _TIME), data, zipfile.ZIP_DEFLATED, 1)
        for module, loader in zipped.items():
            with contextlib.suppress(OSError, zipfile.BadZipFile):
                for name, data in _unzip(module, loader, files):
                    archive.writestr(zipfile.ZipInfo(name, _TIME), data, zipfile.ZIP_DEFLATED, 1)
    return packed.getvalue()


def _zipped_modules(names: Iterable[str]) -> dict[str, zipimporter]:
    """The outermost modules and packages that were imported from zip files, such as a zipapp, with their loaders."""
    loaders = {
        name: getattr(getattr(sys.modules.get(name), "__spec__", None), "loader", None) for name in sorted(names)
    }
    zipped = {name: loader for name, loader in loaders.items() if isinstance(loader, zipimporter)}
    return {name: loader for name, loader in zipped.items() if not any(name.startswith(f"{each}.") for each in zipped)}


def _unzip(module: str, loader: zipimporter, loaded: dict[str, Path]) -> Iterator[tuple[str, bytes]]:
    """Name and content of the files of such a module; of a large package only the `loaded` ones."""
    start = loader.prefix.replace(os.sep, "/") + module.rpartition(".")[2]
    with zipfile.ZipFile(loader.archive) as source:
        entries = [each for each in source.infolist() if each.filename.startswith((f"{start}/", f"{start}.py"))]
        is_small = sum(each.file_size for each in entries) <= PACKAGE_BYTES_MAX
        for entry in entries:
            name = module.replace(".", "/") + entry.filename.removeprefix(start)
            if not entry.is_dir() and (is_small or name in loaded):
                yield name, source.read(entry)


def _own_files() -> dict[str, Path]:
    """The files by their names in the archive."""
    files = _sibling_modules()
    for name, file in own_modules().items():
        place = name.replace(".", "/")
        if file.stem == "__init__":
            files |= _package_files(place, file.parent)
            files[f"{place}/{file.name}"] = file
        else:
            files[place + "".join(file.suffixes)] = file
    return files | editable_metadata({name.partition(".")[0] for name in own_module_names()})


def _sibling_modules() -> dict[str, Path]:
    """The modules in the folder of the caller's main file."""
    main = getattr(sys.modules["__main__"], "__file__", None)
    if not main or not is_own_file(main):
        return {}
    found = list(Path(main).parent.glob("*.py"))
    return {file.name: file for file in found if file != Path(main)} if len(found) <= BESIDE_MAX else {}


def _package_files(place: str, folder: Path) -> dict[str, Path]:
    """All files of a package by their names in the archive; none if they are too large."""
    found: dict[str, Path] = {}
    size = 0
    for file in _files_in(folder):
        size += file.stat().st_size
        if size > PACKAGE_BYTES_MAX:
            return {}
        found[f"{place}/{file.relative_to(folder).as_posix()}"] = file
    return found


def _files_in(folder: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name != BYTECODE_FOLDER and not name.startswith(".")]
        for name in names:
            file = Path(parent, name)
            if file.is_file():
                yield file
