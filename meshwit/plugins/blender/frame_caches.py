"""Split a scene's baked caches into parts, so that each device receives only those its frames read.

The scene has an empty placeholder for each cache file, since Blender lists them only once.
"""

import tempfile
import zipfile
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from operator import itemgetter
from pathlib import Path
from typing import Final

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.plugins.blender.inside.file_names import archive_path, cache_number
from meshwit.plugins.blender.scene_archive import add_file
from meshwit.plugins.blender.scene_types import CacheReadValue

PART_BYTES: Final = 1 << 20
"""Target size of a part, since each costs a request. Caches smaller than this in total are sent with the scene."""


class CacheParts(msgspec.Struct, frozen=True):
    """Which part has which files.

    Attributes:
        reads: what each frame reads.
        files: the places of the files in each part, by the hash of its blob.
    """

    reads: Sequence[CacheReadValue]
    files: dict[str, list[str]]

    def needed(self, frames: Sequence[int]) -> list[list[str]]:
        """The hashes of the parts that each of the frames needs."""
        series: dict[str, list[tuple[int, str]]] = {}
        for part, names in self.files.items():
            for kind, number in map(cache_number, names):
                series.setdefault(kind, []).append((number, part))
        for files in series.values():
            files.sort()
        return [list(dict.fromkeys(self._read(frame, series.values()))) for frame in frames]

    def _read(self, frame: int, series: Iterable[list[tuple[int, str]]]) -> Iterator[str]:
        for files, read in product(series, self.reads):
            low, high = (min(max(frame + shift, read.first), read.last) for shift in (read.before, read.after))
            begin = bisect_right(files, low, key=itemgetter(0)) - 1
            end = bisect_left(files, high, key=itemgetter(0)) + 1
            yield from (part for _, part in files[max(begin, 0) : end])


def numbered_cache_files(contents: Mapping[Path, Path]) -> list[Path]:
    """The numbered cache files that frames read, in numeric order; empty if all are small."""
    found = sorted((number, file) for file in contents if (number := cache_number(file.name)[1]))
    is_large = sum(contents[file].stat().st_size for _, file in found) >= PART_BYTES
    return [file for _, file in found] if is_large else []


def pack_caches(
    files: Sequence[Path], contents: Mapping[Path, Path], blobs: BlobSource
) -> Iterator[tuple[Blob, list[str]]]:
    """Pack files into parts, each with its files' paths. Raises OSError.

    A large file gets its own part, so it is stored only once per disk. Identical files produce the same part.
    """
    sizes = {file: contents[file].stat().st_size for file in files}
    small = [file for file in files if sizes[file] < PART_BYTES]
    yield from ((blobs.put_file(contents[file]), [archive_path(file)]) for file in files if sizes[file] >= PART_BYTES)
    with tempfile.TemporaryDirectory() as folder:
        target, part = Path(folder) / "part.zip", list[Path]()
        for file in small:
            part.append(file)
            if sum(sizes[each] for each in part) >= PART_BYTES or file == small[-1]:
                with zipfile.ZipFile(target, "w") as archive:
                    for path in part:
                        add_file(archive, archive_path(path), contents[path])
                yield blobs.put_file(target), list(map(archive_path, part))
                part = []
