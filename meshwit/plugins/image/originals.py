"""Keeps a picture that is saved from destroying another photo: `IMG_1.heic` and `IMG_1.jpg` may be two."""

from __future__ import annotations

import statistics
from pathlib import Path
from typing import Final

from meshwit.blob import Blob
from meshwit.plugins.image.coding import load_image, opened_image
from meshwit.plugins.image.metadata import is_original, lasting_exif, taken_at
from meshwit.plugins.owned_files import spare_camera_file
from meshwit.plugins.saved_files import Replaced

_COMPARED_SIDE: Final = 24
_ALIKE_FROM: Final = 0.8
"""Correlation of the brightness of two small copies. Other sizes, colours and watermarks leave it above."""


def spare_photo(file: Path, path: str, image: Blob, was: Replaced, *, keeps: bool = True) -> bool:
    """Deals with a picture that an image is about to replace; see `owned_files.Spare`.

    Args:
        keeps: False only tells that an original is replaced.

    Raises:
        OSError: it cannot be renamed.
    """
    try:
        with opened_image(file) as there, opened_image(image) as new:
            taken, is_of_camera = taken_at(there), is_original(there, is_result=was is Replaced.RESULT)
            is_of_other_time = taken != taken_at(new)
            is_other = is_of_other_time or lasting_exif(there) != lasting_exif(new)
        if not is_of_camera and taken and is_of_other_time:
            moment = taken.isoformat(" ", "milliseconds" if taken.microsecond else "seconds")
            print(f'"{path}" was made of another photo, taken {moment}, and is replaced')
        elif not is_of_camera and was is Replaced.RESULT and not _look_alike(file, image):
            print(f'"{path}" was an earlier result that showed something else, and is replaced')
    except (ValueError, OSError):
        return False
    if is_of_camera:
        spare_camera_file(file, path, "photo", is_other=is_other, keeps=keeps)
    return is_of_camera


def _look_alike(file: Path, image: Blob) -> bool:
    """Raises ValueError for a picture of one colour, or a broken one."""
    size = _COMPARED_SIDE, _COMPARED_SIDE
    one, other = (load_image(each, _COMPARED_SIDE).convert("L").resize(size).tobytes() for each in (file, image))
    return statistics.correlation(one, other) >= _ALIKE_FROM
