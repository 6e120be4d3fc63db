"""Opens a TIFF that has one channel after the other, as Photoshop's "per channel" writes it.

Pillow's own reader garbles such planes of 16 bits, and refuses a fourth one. A switch leaves them to libtiff.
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


def with_its_planes(opened: Callable[[], Image.Image]) -> Image.Image:
    """The image that a function opens; such a TIFF is opened once more, for libtiff. Raises Pillow's errors."""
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
