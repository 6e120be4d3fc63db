"""Open planar TIFFs, as written by Photoshop's "per channel" option.

Pillow's reader garbles 16-bit planes and rejects a fourth plane, so they are delegated to libtiff.
"""

from __future__ import annotations

import importlib
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import PIL
    from PIL import Image
else:
    PIL = lazy_module("PIL")

_PLANES: Final = 284
_SWITCH: Final = threading.Lock()


def open_planar(opened: Callable[[], Image.Image]) -> Image.Image:
    """Open an image with the given function, reopening a planar TIFF with libtiff. Raises Pillow's errors."""
    with suppress(PIL.UnidentifiedImageError):
        image = opened()
        if getattr(image, "tag_v2", {}).get(_PLANES) != 2:
            return image
        if image.mode == "LA":  # Pillow would make all of it transparent
            raise ValueError("grey with transparency is not read per channel: save it interleaved")
    reader: Any = importlib.import_module("PIL.TiffImagePlugin")
    with _SWITCH:
        before, reader.READ_LIBTIFF = reader.READ_LIBTIFF, True
        try:
            return opened()
        finally:
            reader.READ_LIBTIFF = before
