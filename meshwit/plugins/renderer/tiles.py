"""Cuts images into tiles, and assembles images from them.

Tiles of one grid cover each pixel exactly once. `assemble` refuses anything else, so a missing or doubled tile never
passes as a finished frame. The origin is the upper left pixel, x to the right, y down.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray
else:
    np = lazy_module("numpy")


class Tile(NamedTuple):
    """A rectangle of pixels: upper left corner and size."""

    x: int
    y: int
    width: int
    height: int


def tile_grid(width: int, height: int, rows: int, columns: int, align: int = 1) -> list[Tile]:
    """Cuts an image into `rows` by `columns` tiles of about equal size, row by row.

    Args:
        width: of the image, pixels.
        height: of the image, pixels.
        rows: at least 1.
        columns: at least 1.
        align: inner edges fall on multiples of it. An image without room for so many tiles gives fewer.

    Raises:
        ValueError: a size or count below 1.
    """
    for name, value in (("width", width), ("height", height), ("rows", rows), ("columns", columns), ("align", align)):
        if value < 1:
            raise ValueError(f"{name} must be at least 1, got {value}")
    xs, ys = _edges(width, columns, align), _edges(height, rows, align)
    return [Tile(left, top, right - left, bottom - top) for top, bottom in pairwise(ys) for left, right in pairwise(xs)]


def check_tile(tile: tuple[int, int, int, int], width: int, height: int) -> Tile:
    """The tile, if it is not empty and fits within an image of `width` by `height` pixels. Raises ValueError."""
    x, y, w, h = tile
    if x < 0 or y < 0 or w < 1 or h < 1 or x + w > width or y + h > height:
        raise ValueError(f"tile (x={x}, y={y}, width={w}, height={h}) is not within the {width}x{height} frame")
    return Tile(x, y, w, h)


def assemble(
    tiles: Iterable[tuple[tuple[int, int, int, int], NDArray[np.uint8]]], width: int, height: int
) -> NDArray[np.uint8]:
    """Assembles a frame from its tiles.

    Args:
        tiles: pairs of tile and its pixels, uint8 of shape (tile height, tile width, 3), in any order; with
            transparency 4 instead of 3, in all tiles.
        width: of the frame, pixels.
        height: of the frame, pixels.

    Returns:
        uint8 of shape (height, width, 3 or 4).

    Raises:
        ValueError: a tile outside the frame, pixels that do not fit their tile, or a pixel covered twice or not at all.
    """
    frame = np.zeros((height, width, 0), np.uint8)
    covered = np.zeros((height, width), np.bool_)
    for rectangle, pixels in tiles:
        tile = check_tile(rectangle, width, height)
        if not frame.shape[2] and pixels.shape[2:] in ((3,), (4,)):
            frame = np.zeros((height, width, pixels.shape[2]), np.uint8)
        if pixels.shape != (tile.height, tile.width, frame.shape[2]):
            raise ValueError(f"pixels of shape {pixels.shape} do not fit {tile}")
        area = (slice(tile.y, tile.y + tile.height), slice(tile.x, tile.x + tile.width))
        if covered[area].any():
            raise ValueError(f"{tile} covers pixels that another tile already covers")
        frame[area] = pixels
        covered[area] = True
    if not covered.all():
        y, x = (int(i) for i in np.argwhere(~covered)[0])
        missing = int((~covered).sum())
        raise ValueError(f"{missing} of {width * height} pixels are covered by no tile, the first at x={x}, y={y}")
    return frame


def _edges(length: int, parts: int, align: int) -> list[int]:
    steps = -(-length // align)
    return sorted({min(length, steps * part // parts * align) for part in range(parts + 1)})
