"""Keeps a picture that is saved from destroying another photo: `IMG_1.heic` and `IMG_1.jpg` may be two."""

from __future__ import annotations

from pathlib import Path

from meshwit.blob import Blob
from meshwit.plugins.image.coding import opened_image
from meshwit.plugins.image.metadata import is_original, lasting_exif, taken_at
from meshwit.written_files import keep_original, set_aside


def spare_original(file: Path, path: str, image: Blob, *, keeps: bool = True) -> bool:
    """Give an original photo another name before an image replaces it; False for a file that is no original.

    Args:
        keeps: False only tells that it is replaced.

    Raises:
        OSError: it cannot be renamed.
    """
    try:
        with opened_image(file) as there, opened_image(image) as new:
            if not is_original(there):
                if (old := taken_at(there)) and old != taken_at(new):
                    print(f'"{path}" was made of another photo, taken {old:%Y-%m-%d %H:%M:%S}, and is replaced')
                return False
            is_other = (taken_at(there), lasting_exif(there)) != (taken_at(new), lasting_exif(new))
    except (ValueError, OSError):
        return False
    if not keeps:
        print(f'"{path}" was {"another" if is_other else "the original of this"} photo, and is replaced')
    elif is_other:
        print(f'"{path}" was another photo: it is kept as "{set_aside(file).name}"')
    else:
        print(f'"{path}" was the original: it is kept as "{keep_original(file).name}"')
    return True
