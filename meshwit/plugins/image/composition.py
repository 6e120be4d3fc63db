"""Build images from numbers or from other images."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from meshwit.lang.types import describe
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.anchors import place_at
from meshwit.plugins.image.file_formats import PillowImage, check_size
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    import numpy as np
    from PIL import Image
else:
    np = lazy_module("numpy")
    Image = lazy_module("PIL.Image")


def image_from_numbers(values: Any, colors: Sequence[Color], low: float | None, high: float | None) -> PillowImage:
    """Map rows of numbers to pixels, interpolating from the first colour at `low` to the last at `high`.

    `low` and `high` default to the minimum and maximum. Raises ValueError.
    """
    numbers = _rows(values)
    check_size(numbers.shape[1], numbers.shape[0])
    if len(colors) < 2:
        raise ValueError("an image of numbers needs at least two colours: for the smallest and the largest number")
    least = float(np.nanmin(numbers)) if low is None else low
    most = float(np.nanmax(numbers)) if high is None else high
    part = np.clip((numbers - least) / ((most - least) or 1.0), 0, 1)
    places = np.linspace(0, 1, len(colors))
    channels = [np.interp(part, places, [getattr(color, letter) for color in colors]) for letter in "rgb"]
    return Image.fromarray(np.round(np.stack(channels, axis=-1)).astype(np.uint8), "RGB")


def _rows(values: Any) -> Any:
    """The numbers as an array of two dimensions; one that is missing is NaN. Raises ValueError."""
    lengths = {len(row) if isinstance(row, list | tuple) else getattr(row, "size", -1) for row in values}
    if len(lengths) != 1 or lengths <= {-1, 0}:
        raise ValueError("an image of numbers needs rows of equal length: `[[0, 1], [1, 0]]` or a Matrix")
    try:
        numbers = np.asarray([np.ravel(row) for row in values], dtype=np.float64)
    except TypeError, ValueError:
        wrong = next((each for row in values for each in row if not isinstance(each, int | float)), None)
        raise ValueError(f"an image of numbers has no pixel for {describe(wrong)}") from None
    if np.isnan(numbers).all():
        raise ValueError("an image of numbers needs at least one number")
    return np.where(np.isnan(numbers), np.nanmin(numbers), numbers)


def pad(image: PillowImage, size: tuple[int, int], background: Color) -> PillowImage:
    """Centre an image on a background, shrinking it in place if it does not fit."""
    image.thumbnail(size, Image.Resampling.LANCZOS)
    whole = Image.new("RGBA", size, (background.r, background.g, background.b, background.a))
    whole.alpha_composite(image.convert("RGBA"), ((size[0] - image.width) // 2, (size[1] - image.height) // 2))
    return whole if background.a < 255 else whole.convert("RGB")


def join_tiles(tiles: Sequence[PillowImage], columns: int) -> PillowImage:
    """The tiles side by side, in rows and without gaps. Raises ValueError if they do not fit together."""
    if not 1 <= columns <= len(tiles):
        raise ValueError(f"{len(tiles)} tiles cannot be arranged in {columns} columns")
    if len(tiles) % columns:
        raise ValueError(f"{len(tiles)} tiles do not fill rows of {columns}: the last has {len(tiles) % columns}")
    rows = [tiles[at : at + columns] for at in range(0, len(tiles), columns)]
    widths, heights = [tile.width for tile in rows[0]], [row[0].height for row in rows]
    for number, tile in enumerate(tiles):
        wanted = widths[number % columns], heights[number // columns]
        if tile.size != wanted:
            others = f"column is {wanted[0]} wide" if tile.width != wanted[0] else f"row is {wanted[1]} high"
            raise ValueError(
                f"tiles[{number}] has {tile.width} x {tile.height} pixels, but its {others}: "
                "`Image.Pad` gives images one size, and `Image.ContactSheet` takes any"
            )
    mode = "RGBA" if any(tile.mode == "RGBA" for tile in tiles) else "RGB"
    whole = Image.new(mode, check_size(sum(widths), sum(heights)))
    top = 0
    for row, height in zip(rows, heights, strict=True):
        left = 0
        for tile in row:
            whole.paste(tile.convert(mode), (left, top))
            left += tile.width
        top += height
    return whole


def overlay(
    image: PillowImage, front: PillowImage, x: int, y: int, width: int | None, opacity: float, corner: str
) -> PillowImage:
    """Overlay one image on another; negative offsets are from the opposite edges. Raises ValueError."""
    if not 0 <= opacity <= 1:
        raise ValueError(f"opacity must be from 0 to 1, got {opacity}")
    if width is not None:
        height = max(1, round(front.height * width / max(1, front.width)))
        front = front.resize(check_size(width, height, "an overlay"), Image.Resampling.LANCZOS)
    if corner not in ("TopLeft", "Center") and min(x, y) < 0:
        raise ValueError(f'distances from the corner "{corner}" must not be negative, got ({x}, {y})')
    if corner == "TopLeft":
        corner = ("Bottom" if y < 0 else "Top") + ("Right" if x < 0 else "Left")
    left, top = place_at(corner, image.size, front.size, (abs(x), abs(y)))
    if corner == "Center":
        left, top = left + x, top + y
    if left + front.width <= 0 or top + front.height <= 0 or left >= image.width or top >= image.height:
        raise ValueError(
            f"an overlay of {front.width} x {front.height} pixels at ({x}, {y}) is outside the image of "
            f"{image.width} x {image.height}"
        )
    if left < 0 or top < 0 or left + front.width > image.width or top + front.height > image.height:
        warn(
            "content-cut",
            f"an overlay of {front.width} x {front.height} pixels at ({x}, {y}) is cut at the edge of the "
            f"image of {image.width} x {image.height}",
        )
    layer = Image.new("RGBA", image.size, (0, 0, 0, 0))
    seen = front.convert("RGBA")
    seen.putalpha(seen.getchannel("A").point(lambda value: value * opacity))
    layer.paste(seen, (left, top))
    whole = Image.alpha_composite(image.convert("RGBA"), layer)
    return whole if image.mode == "RGBA" else whole.convert("RGB")
