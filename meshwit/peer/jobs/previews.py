"""Thumbnails of image results, for the dashboard.

They are made sequentially on a thread, and the latest are cached in memory. There are none without the `media`
extra, or for unreadable images.
"""

import asyncio
import tempfile
import zipfile
from collections import OrderedDict
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.plugins.image.file_formats import encode_image, load_image, open_image

if TYPE_CHECKING:
    from PIL.Image import Image

    from meshwit.plugins.blender import frame_files
else:
    frame_files = lazy_module("meshwit.plugins.blender.frame_files")

SIDE: Final = 320
QUALITIES: Final = (70, 45, 20)
BYTES_MAX: Final = 20_000
KEPT_MAX: Final = 1_000
"""Previews in memory, of some ten kilobytes each."""
PIXELS_MAX: Final = 64_000_000
"""Larger images would take too much memory of the peer."""


class Previews:
    """Creates and caches thumbnails. Use from one loop only."""

    def __init__(self) -> None:
        self._kept: OrderedDict[Path, bytes] = OrderedDict()
        self._turn = asyncio.Semaphore()

    async def of(self, file: Path) -> bytes:
        """A preview of an image; empty if there can be none."""
        async with self._turn:
            if file not in self._kept:
                self._kept[file] = await asyncio.to_thread(_preview, file)
                if len(self._kept) > KEPT_MAX:
                    self._kept.popitem(last=False)
            self._kept.move_to_end(file)
            return self._kept[file]


def _starts_with(file: Path, magic: bytes) -> bool:
    with file.open("rb") as content:
        return content.read(len(magic)) == magic


def _load(file: Path) -> Image:
    with open_image(file) as image:
        if image.width * image.height > PIXELS_MAX or getattr(image, "samples", 0) > 4 * PIXELS_MAX:  # all layers
            raise ValueError("the image is too large")
    return load_image(file, SIDE)


def _load_frame(file: Path) -> Image:
    """The first image of a frame that has several files."""
    with zipfile.ZipFile(file) as bundle, tempfile.TemporaryDirectory() as folder:
        first, *_ = frame_files.list_bundle(bundle)
        return _load(Path(bundle.extract(first.entry, folder)))


def _preview(file: Path) -> bytes:
    try:
        image = _load_frame(file) if _starts_with(file, b"PK") else _load(file)
        image.thumbnail((SIDE, SIDE))
        for quality in QUALITIES:
            found = encode_image(image, "WEBP", quality)
            if len(found) <= BYTES_MAX:
                return found
        image.thumbnail((SIDE // 2, SIDE // 2))
        return encode_image(image, "WEBP", QUALITIES[-1])
    except ImportError, ValueError, OSError, zipfile.BadZipFile:
        return b""
