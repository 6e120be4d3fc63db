"""Composes a video from a collection of images, some of which may be missing."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from meshwit.blob import Blob
from meshwit.lang.exception_messages import NullValueError
from meshwit.plugins.context import Context
from meshwit.plugins.image.file_formats import PillowImage, load_image
from meshwit.plugins.video.encoding import check_fps, encode_video

_MISSING = ("Fail", "Hold", "Skip")


def compose(
    context: Context,
    images: Sequence[Blob | None],
    fps: float,
    crf: int,
    width: int | None = None,
    height: int | None = None,
    missing: str = "Fail",
) -> Blob:
    """An MP4 of the images in their order; the arguments are those of `Video.Compose`. Raises ValueError."""
    loaded = _images(images, missing)
    with new_video(context) as path:
        encode_video(loaded, path, check_fps(fps), crf, width, height)
        return context.blobs.put_file(path, "video/mp4")


@contextlib.contextmanager
def new_video(context: Context) -> Iterator[Path]:
    """A temporary path for a new video: the MP4 writer seeks back to the start, so it cannot write to memory."""
    with tempfile.TemporaryDirectory(dir=context.scratch) as folder:
        yield Path(folder) / "film.mp4"


def _images(images: Sequence[Blob | None], missing: str) -> Iterator[tuple[str, PillowImage]]:
    if missing not in _MISSING:
        raise ValueError(f'unknown value "{missing}" of missing: choose from {", ".join(_MISSING)}')
    gaps = [position for position, image in enumerate(images) if image is None]
    if gaps and missing == "Fail":
        shown = ", ".join(f"images[{position}]" for position in gaps[:5]) + (", …" if len(gaps) > 5 else "")
        raise NullValueError(
            f"{len(gaps)} of {len(images)} images are NULL ({shown}): render them again, or pass missing: "
            '"Hold" or missing: "Skip"'
        )
    if len(gaps) == len(images):
        raise ValueError("a video without images: at least 1 is needed")
    return _load(images, hold=missing == "Hold")


def _load(images: Sequence[Blob | None], *, hold: bool) -> Iterator[tuple[str, PillowImage]]:
    # Images missing at the very beginning are replaced by the first one.
    before = next(image for image in images if image is not None)
    for position, image in enumerate(images):
        if image is None and not hold:
            continue
        before = image or before
        yield f"images[{position}]", load_image(before)
