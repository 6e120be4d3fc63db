"""Sorts rendered frames, and assembles them from tiles."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from meshwit.blob import Blob, BlobSource
from meshwit.lang.exception_messages import NullValueError
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.blender.types import RenderResultValue
from meshwit.plugins.image.file_formats import MEDIA_TYPES, encode_image, load_image, store_image, to_image
from meshwit.plugins.renderer.tiles import assemble

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")


def require_results(results: Sequence[RenderResultValue | None]) -> list[RenderResultValue]:
    """The results, if there are any and none is NULL. Raises ValueError."""
    gaps = [position for position, result in enumerate(results) if result is None]
    if gaps:
        shown = ", ".join(f"results[{position}]" for position in gaps[:5]) + (", …" if len(gaps) > 5 else "")
        raise NullValueError(f"{len(gaps)} of {len(results)} results are NULL ({shown}): render them again")
    found = [result for result in results if result is not None]
    if not found:
        raise ValueError("there are no results: at least 1 is needed")
    return found


def frames(results: Sequence[RenderResultValue | None], blobs: BlobSource) -> list[Blob]:
    """One image per frame, in order; tiles are assembled.

    Raises:
        ValueError: there are no results, one is NULL, or a frame is given twice, lacks a tile, or has one too many.
    """
    by_frame: dict[int, list[RenderResultValue]] = {}
    warn_mixed_versions(require_results(results))
    for result in require_results(results):
        by_frame.setdefault(result.frame, []).append(result)
    return [frame(parts, blobs) for _, parts in sorted(by_frame.items())]


def warn_mixed_versions(results: Iterable[RenderResultValue]) -> None:
    """Warn if several Blender versions rendered the frames: their pixels may differ."""
    versions = sorted({result.blender for result in results} - {""})
    if len(versions) > 1:
        warn(
            "mixed-versions",
            f"Blender {' and '.join(versions)} have rendered these, so their pixels may differ: "
            f'`ProcessingOptions(Requires: "blender.{versions[0]}")` selects one version',
        )


def frame(parts: Sequence[RenderResultValue], blobs: BlobSource) -> Blob:
    """The image of one frame from all its tiles, in any order. Raises ValueError."""
    first = parts[0]
    for part in parts:
        if (part.frame, part.width, part.height) != (first.frame, first.width, first.height):
            raise ValueError(
                f"tiles of different frames: {part.frame} of {part.width} x {part.height} pixels, "
                f"{first.frame} of {first.width} x {first.height}"
            )
    pixels = [(part, np.asarray(load_image(part.image))) for part in parts]
    if len(pixels) == 1 and pixels[0][1].shape[:2] == (first.height, first.width):
        image: Blob = first.image
        return image
    try:
        joined = assemble(
            (((part.x, part.y, tile.shape[1], tile.shape[0]), tile) for part, tile in pixels), first.width, first.height
        )
    except ValueError as reason:
        raise ValueError(f"frame {first.frame}: {reason}") from None
    return encode_pixels(joined, first.options.format, blobs)


def encode_pixels(pixels: Any, kind: str, blobs: BlobSource) -> Blob:
    """Pixels as an image in a format of `RenderOptions`."""
    if kind == "PNG":
        return store_image(pixels, blobs)
    return blobs.put(encode_image(to_image(pixels), kind), MEDIA_TYPES[kind])
