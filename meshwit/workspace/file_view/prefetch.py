"""Predicts, on the caller's device, what the views of a job will ask for. A wrong guess costs only traffic.

The best evidence is what another process has loaded: the Python caller itself, or an earlier task. That is sent one
package at a time, when a view enters the package, since a task may need only a few of its caller's imports. Without
such evidence, the headers of a program name its libraries, and a few files or folders of one kind predict the others.
"""

import contextlib
import itertools
import os
import re
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.system.mounting.shared_libraries import AROUND_BYTES, list_loaded_parts
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, count_blocks
from meshwit.workspace.file_view.exports import ExportedFiles
from meshwit.workspace.file_view.queries import FileBlocks, join_path
from meshwit.workspace.paths import is_code, is_shared_library

SIBLINGS_AFTER: Final = 3
"""Once a device has fetched this many small files or folders of one kind, it gets the others."""
SIBLINGS_MAX: Final = 200
SIBLING_BYTES_MAX: Final = 2 * BLOCK_BYTES
SUGGESTED_BLOCKS_MAX: Final = 8192
"""The limit for one file. Tasks may each read another part of a larger file."""
_PACKAGE: Final = re.compile(rb".*/(?:site|dist)-packages/[^/]+|.*/lib(?:64)?/python3[^/]*")
"""The top folder of an installed package, or of the standard library."""
_METADATA: Final = b".dist-info"
"""To find plugins, a library reads the same file in each of these folders."""
_BYTECODE: Final = b"/" + BYTECODE_FOLDER.encode()


class PrefetchAdvisor:
    """Suggests files to the devices of one job, once for each reason. The methods are thread-safe, and block.

    Args:
        library_path: the caller's `LD_LIBRARY_PATH`.
    """

    def __init__(self, files: ExportedFiles, library_path: bytes) -> None:
        self._files, self._library_path = files, library_path
        self._lock = threading.Lock()
        self._read_once: dict[bytes, FileBlocks] = {}
        self._shared: list[FileBlocks] = []
        self._sent: Counter[object] = Counter()
        self._alike: Counter[tuple[object, bytes, bytes]] = Counter()
        self._loaded: dict[bytes, list[int]] = {}
        """The blocks of code that some process has needed; none stands for the whole file."""
        self._packages: defaultdict[bytes, list[bytes]] = defaultdict(list)
        self._sent_modules: Counter[tuple[object, bytes]] = Counter()
        self._libraries: defaultdict[object, set[bytes]] = defaultdict(set)

    # --- evidence --------------------------------------------------------------------------------------------------

    def note_caller(self, files: Mapping[bytes, Sequence[tuple[int, int]]]) -> None:
        """Learn from the `loaded_files` of a Python caller."""
        resolve = cache(os.path.realpath)
        with self._lock:
            for path, ranges in files.items():
                folder, name = os.path.split(path)
                around = ((max(0, start - AROUND_BYTES), stop + AROUND_BYTES) for start, stop in ranges)
                self._note_loaded(join_path(resolve(folder), name), _list_blocks(around))

    def note_task(self, files: Iterable[FileBlocks]) -> None:
        """Learn from what one task has read. What two tasks have both read, the next will too."""
        with self._lock:
            for file in files:
                if is_code(file.path):
                    self._note_loaded(file.path, file.blocks)
                earlier = self._read_once.setdefault(file.path, file)
                blocks = sorted({*earlier.blocks} & {*file.blocks})[:SUGGESTED_BLOCKS_MAX]
                if earlier is not file and blocks and not self._files.is_private(file.path):
                    self._shared.append(FileBlocks(file.path, file.status, blocks))
                    # With no blocks left to match, a third task does not add the file again.
                    self._read_once[file.path] = FileBlocks(file.path, file.status, [])

    def _note_loaded(self, path: bytes, blocks: list[int]) -> None:
        if path not in self._loaded and (package := _find_package(os.path.dirname(path))):
            self._packages[package].append(path)
        self._loaded[path] = self._loaded.get(path) or blocks

    # --- suggestions -----------------------------------------------------------------------------------------------

    def suggest_shared(self, device: object) -> list[FileBlocks]:
        """Return what earlier tasks have read, and this device has not heard of."""
        with self._lock:
            start, self._sent[device] = self._sent[device], len(self._shared)
            return self._shared[start:]

    def suggest_package(self, device: object, folder: bytes) -> tuple[list[bytes], list[FileBlocks]]:
        """Return the folders and blocks that a device will need once it has entered a folder of a package."""
        if not (package := _find_package(folder)):
            return [], []
        if folder.endswith(_METADATA):
            # The count goes on, since each process of a device needs the names, whereas they share the blocks.
            is_due = self._count_alike(device, os.path.dirname(folder), _METADATA) % SIBLINGS_AFTER == 0
            return _list_alike(os.path.dirname(folder), _METADATA, 10 * SIBLINGS_MAX) if is_due else [], []
        with self._lock:
            paths = list(self._packages.get(package, ()))
            sent, self._sent_modules[device, package] = self._sent_modules[device, package], len(paths)
        folders = {folder, folder + _BYTECODE}
        for used in set(map(os.path.dirname, paths)):
            if len(paths) > sent or used.startswith(folder + b"/"):
                folders.update((used, used.removesuffix(_BYTECODE)))
        return sorted(folders), [file for path in paths[sent:] for file in self._describe(path, self._loaded[path])]

    def suggest_after(self, device: object, file: FileBlocks) -> list[FileBlocks]:
        """Return what a device that has asked for these blocks will need next."""
        # Only the first block shows that a task has begun to use a file.
        if file.blocks[0] or not self._files.describe(file.path):
            return []
        is_program = file.status.mode & 0o111 or is_shared_library(file.path)
        if is_program and (libraries := list(self._list_libraries(file.path, self._libraries[device]))):
            return libraries
        if file.path in self._loaded or is_shared_library(file.path) or file.status.size > SIBLING_BYTES_MAX:
            return []
        siblings = (found for path in self._list_siblings(device, file.path) for found in self._describe(path, []))
        return [sibling for sibling in siblings if sibling.status.size <= SIBLING_BYTES_MAX]

    def _list_libraries(self, program: bytes, known: set[bytes]) -> Iterator[FileBlocks]:
        for path, ranges in list_loaded_parts(program, self._library_path, known):
            yield from self._describe(path, self._loaded.get(path) or _list_blocks(ranges))

    def _list_siblings(self, device: object, path: bytes) -> list[bytes]:
        folder, name = os.path.split(path)
        if folder.endswith(_METADATA):
            is_due = self._count_alike(device, above := os.path.dirname(folder), name) == SIBLINGS_AFTER
            others = _list_alike(above, _METADATA, 10 * SIBLINGS_MAX) if is_due else []
            return [join_path(other, name) for other in others]
        extension = os.path.splitext(name)[1]
        is_due = bool(extension) and self._count_alike(device, folder, extension) == SIBLINGS_AFTER
        return _list_alike(folder, extension, SIBLINGS_MAX) if is_due else []

    def _count_alike(self, device: object, folder: bytes, kind: bytes) -> int:
        with self._lock:
            self._alike[device, folder, kind] += 1
            return self._alike[device, folder, kind]

    def _describe(self, path: bytes, blocks: list[int]) -> Iterator[FileBlocks]:
        """Yield these blocks of a file, or all of them, if it may be served."""
        if status := self._files.describe(path):
            whole = range(count_blocks(status.size))
            wanted = (blocks or whole)[:SUGGESTED_BLOCKS_MAX]
            yield FileBlocks(path, status, [block for block in wanted if block in whole])


def _find_package(folder: bytes) -> bytes:
    found = None if folder.endswith(b"-packages") else _PACKAGE.match(folder)
    return found[0] if found else b""


def _list_blocks(ranges: Iterable[tuple[int, int]]) -> list[int]:
    return sorted({block for start, stop in ranges for block in range(start // BLOCK_BYTES, count_blocks(stop))})


def _list_alike(folder: bytes, extension: bytes, entries_max: int) -> list[bytes]:
    with contextlib.suppress(OSError), os.scandir(folder) as found:
        entries = itertools.islice(found, entries_max)
        return [entry.path for entry in entries if entry.name.endswith(extension) and not entry.name.startswith(b".")]
    return []
