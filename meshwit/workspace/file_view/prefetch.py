"""Predicts, on the caller's device, which blocks the views of a job will ask for. A wrong guess costs only traffic."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.shared_libraries import list_loaded_parts
from meshwit.workspace.file_view.exports import ExportedFiles
from meshwit.workspace.file_view.queries import BLOCK_BYTES, FileBlocks, count_blocks, join_path
from meshwit.workspace.paths import CACHE_FOLDER, is_code, is_shared_library

SIBLINGS_AFTER: Final = 3
"""Once a device has fetched this many small files of one folder and extension, it gets the others."""
SIBLINGS_MAX: Final = 200
SIBLING_BYTES_MAX: Final = 2 * BLOCK_BYTES
SUGGESTED_BLOCKS_MAX: Final = 8192
"""Of one file. Of a larger one, each task may read another part."""
WHOLE_MODULE_BYTES_MAX: Final = 2 << 20
"""Of a larger extension module, only what the loader reads is suggested."""
_PACKAGE: Final = re.compile(rb".*/(?:site|dist)-packages/[^/]+|.*/lib(?:64)?/python3[^/]*")
"""The top folder of an installed package, or of the standard library."""


def _find_package(folder: bytes) -> bytes:
    found = None if folder.endswith(b"-packages") else _PACKAGE.match(folder)
    return found[0] if found else b""


class PrefetchAdvisor:
    """Thread-safe, and blocking. Each file is suggested to a device once for each reason.

    Args:
        library_path: the caller's `LD_LIBRARY_PATH`.
    """

    def __init__(self, files: ExportedFiles, library_path: bytes) -> None:
        self._files, self._library_path = files, library_path
        self._lock = threading.Lock()
        self._read_once: dict[bytes, FileBlocks] = {}
        self._shared: list[FileBlocks] = []
        self._sent: Counter[object] = Counter()
        self._small: Counter[tuple[object, bytes, bytes]] = Counter()
        self._packages: defaultdict[bytes, dict[bytes, None]] = defaultdict(dict)
        self._sent_packages: Counter[tuple[object, bytes]] = Counter()
        self._libraries: defaultdict[object, set[bytes]] = defaultdict(set)

    def note_modules(self, paths: Iterable[bytes]) -> None:
        """Note files that Python has loaded. Other processes that import the same package will load them too."""
        resolve = cache(os.path.realpath)
        with self._lock:
            for folder, name in map(os.path.split, paths):
                if package := _find_package(real := resolve(folder)):
                    self._packages[package][join_path(real, name)] = None

    def suggest_package(self, device: object, folder: bytes) -> tuple[list[bytes], list[FileBlocks]]:
        """Return the folders and blocks that a device will need once it has entered a folder of a package."""
        if not (package := _find_package(folder)):
            return [], []
        with self._lock:
            paths = list(self._packages.get(package, ()))
            sent, self._sent_packages[device, package] = self._sent_packages[device, package], len(paths)
        # Each process of a device needs the names, whereas they share the blocks.
        folders = {folder, join_path(folder, CACHE_FOLDER.encode())}
        for used in set(map(os.path.dirname, paths)):
            if len(paths) > sent or used.startswith(folder + b"/"):
                folders.update((used, used.removesuffix(b"/" + CACHE_FOLDER.encode())))
        return sorted(folders), [file for path in paths[sent:] for file in self._list_module(device, path)]

    def _list_module(self, device: object, path: bytes) -> Iterator[FileBlocks]:
        status = self._files.describe(path)
        is_whole = status is not None and status.size <= WHOLE_MODULE_BYTES_MAX
        if status and is_whole:
            yield FileBlocks(path, status, list(range(count_blocks(status.size))))
        if status and is_shared_library(path):
            loaded = self._list_libraries(path, self._libraries[device])
            yield from (file for file in loaded if not (is_whole and file.path == path))

    def note_task(self, files: Sequence[FileBlocks]) -> None:
        """Learn from what one task has read. What two tasks have both read, the next will too."""
        self.note_modules(file.path for file in files if is_code(file.path))
        with self._lock:
            for file in files:
                earlier = self._read_once.setdefault(file.path, file)
                blocks = sorted({*earlier.blocks} & {*file.blocks})[:SUGGESTED_BLOCKS_MAX]
                if earlier is not file and blocks and not self._files.is_private(file.path):
                    self._shared.append(FileBlocks(file.path, file.status, blocks))
                    self._read_once[file.path] = FileBlocks(file.path, file.status, [])

    def suggest_shared(self, device: object) -> list[FileBlocks]:
        """What earlier tasks have read, and this device has not heard of."""
        with self._lock:
            start, self._sent[device] = self._sent[device], len(self._shared)
            return self._shared[start:]

    def suggest_after(self, device: object, file: FileBlocks) -> list[FileBlocks]:
        """What a device that has asked for these blocks will need next."""
        if file.blocks[0] or not self._files.describe(file.path):
            return []
        is_program = file.status.mode & 0o111 or is_shared_library(file.path)
        if is_program and (libraries := list(self._list_libraries(file.path, self._libraries[device]))):
            return libraries
        folder, extension = os.path.dirname(file.path), os.path.splitext(file.path)[1]
        if (
            not extension
            or is_shared_library(file.path)
            or file.status.size > SIBLING_BYTES_MAX
            or file.path in self._packages.get(_find_package(folder), ())
        ):
            return []
        with self._lock:
            self._small[device, folder, extension] += 1
            is_due = self._small[device, folder, extension] == SIBLINGS_AFTER
        return list(self._list_siblings(folder, extension)) if is_due else []

    def _list_libraries(self, program: bytes, known: set[bytes]) -> Iterator[FileBlocks]:
        for path, ranges in list_loaded_parts(program, self._library_path, known):
            if status := self._files.describe(path):
                spans = (range(start // BLOCK_BYTES, count_blocks(min(stop, status.size))) for start, stop in ranges)
                yield FileBlocks(path, status, sorted({*itertools.chain(*spans)})[:SUGGESTED_BLOCKS_MAX])

    def _list_siblings(self, folder: bytes, extension: bytes) -> Iterator[FileBlocks]:
        with contextlib.suppress(OSError), os.scandir(folder) as found:
            for entry in itertools.islice(found, SIBLINGS_MAX):
                is_alike = entry.name.endswith(extension) and not entry.name.startswith(b".")
                if is_alike and (status := self._files.describe(entry.path)) and status.size <= SIBLING_BYTES_MAX:
                    yield FileBlocks(entry.path, status, list(range(count_blocks(status.size))))
