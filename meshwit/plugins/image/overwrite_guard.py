"""Prevent a saved image from overwriting a different photo: `IMG_1.heic` and `IMG_1.jpg` may be unrelated."""

import statistics
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.blob import Blob
from meshwit.files.overwrite_protection import Replaced
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import preserve_camera_file
from meshwit.plugins.image.file_formats import PillowImage, open_image
from meshwit.plugins.image.metadata.exif import is_original, preserved_exif, taken_at

if TYPE_CHECKING:
    from PIL import ImageOps
else:
    ImageOps = lazy_module("PIL.ImageOps")

_COMPARED_SIDE: Final = 24
_ALIKE_FROM: Final = 0.8
"""Threshold for the brightness correlation of two thumbnails. Resizing, recolouring and watermarks stay above it."""


def preserve_photo(context: Context, file: Path, path: str, image: Blob, was: Replaced, *, keeps: bool = True) -> bool:
    """Handle a photo that is about to be replaced; see `file_access.paths.Spare`.

    Args:
        keeps: if False, only warn that an original is replaced.

    Raises:
        OSError: it cannot be renamed.
    """
    try:
        with open_image(file) as there, open_image(image) as new:
            taken, is_of_camera = taken_at(there), is_original(there, is_result=was is Replaced.RESULT)
            if is_of_camera:
                is_other = taken_at(new) not in (None, taken) or (
                    preserved_exif(there) != preserved_exif(new) and not _look_alike(there, new)
                )
            elif taken and taken != taken_at(new):
                moment = taken.isoformat(" ", "milliseconds" if taken.microsecond else "seconds")
                warn("file-replaced", f'"{path}" was made from another photo, taken {moment}, and is replaced')
            elif was is Replaced.RESULT:
                warn(
                    "file-replaced",
                    f'"{path}" was an earlier result of {there.width} x {there.height} pixels, and is replaced',
                )
    except ValueError, OSError:
        return False
    if is_of_camera:
        preserve_camera_file(context, file, path, "photo", is_other=is_other, keeps=keeps)
    return is_of_camera


def _look_alike(one: PillowImage, other: PillowImage) -> bool:
    """True if two opened images look alike; False if either is corrupt or a solid colour."""
    try:
        return statistics.correlation(_thumbnail_bytes(one), _thumbnail_bytes(other)) >= _ALIKE_FROM
    except Exception:
        return False


def _thumbnail_bytes(image: PillowImage) -> bytes:
    size = _COMPARED_SIDE, _COMPARED_SIDE
    image.draft(None, size)
    upright = ImageOps.exif_transpose(image)
    if upright.mode == "I;16":
        upright = upright.point(lambda value: value / 256)
    return upright.convert("L").resize(size).tobytes()
