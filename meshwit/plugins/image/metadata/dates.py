"""Determine when a photo or video was taken."""

import re
from datetime import datetime
from pathlib import Path
from typing import Final

from meshwit.blob import Blob
from meshwit.files.media_types import media_type_of
from meshwit.model.activity_warnings import warn
from meshwit.plugins.file_access.paths import sidecar_of
from meshwit.plugins.image.file_formats import label_of, open_image
from meshwit.plugins.image.metadata.exif import taken_at
from meshwit.plugins.image.metadata.keywords import dates_in_xmp
from meshwit.plugins.video.decoding import recorded_at

_WITH_SIDECARS: Final = (
    "",
    ".cr2",
    ".cr3",
    ".nef",
    ".arw",
    ".dng",
    ".raf",
    ".orf",
    ".rw2",
    ".pef",
    ".jpg",
    ".jpeg",
    ".heic",
    ".tif",
    ".tiff",
    ".png",
    ".mov",
    ".mp4",
)
_YEAR_OR_MONTH: Final = re.compile(r"\d{4}(?:-\d\d)?")


def when_taken(source: Blob | Path) -> datetime:
    """The time by the clock of the camera, else that of the last edit. Raises ValueError."""
    if isinstance(source, Path) and media_type_of(source.name).startswith("video/"):
        found = recorded_at(source)
    else:
        with open_image(source) as image:
            found = taken_at(image)
            if found is not None and taken_at(image, or_edited=False) is None:
                warn(
                    "date-assumed",
                    f"{label_of(source)} does not record when it was taken: the date of its last edit is used",
                )
            vague = next(filter(_YEAR_OR_MONTH.fullmatch, dates_in_xmp(image)[:1]), "")
            if vague and (found is None or not found.isoformat().startswith(vague)):
                warn(
                    "metadata-lost",
                    f'{label_of(source)} was taken in "{vague}", which is not a full date and is ignored',
                )
    if found is None:
        raise ValueError(
            f"{label_of(source)} does not record when it was taken: Files.Changed returns the file's modification time"
        )
    return found


def photo_of(file: Path) -> Path:
    """The photo or video that a sidecar file belongs to; other files are returned unchanged."""
    if file.suffix.lower() not in (".xmp", ".aae"):
        return file
    beside = (file.with_suffix(ending) for each in _WITH_SIDECARS for ending in (each, each.upper()))
    return next((each for each in beside if each.is_file() and not each.is_symlink()), file)


def warn_about_sidecar(file: Path, path: str) -> None:
    """Warn that a photo has keywords, ratings or a corrected date in a sidecar file."""
    if name := sidecar_of(file):
        warn(
            "metadata-lost", f'"{name}" beside "{path}" is not read: have its program write the metadata into the photo'
        )
