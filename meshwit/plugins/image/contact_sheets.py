"""Contact sheets, and text on images."""

import math
from collections.abc import Callable, Sequence
from itertools import islice
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.anchors import place_at
from meshwit.plugins.image.file_formats import PillowImage, check_size
from meshwit.plugins.image.fonts import Font, font_for
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    from PIL import Image, ImageDraw
else:
    Image = lazy_module("PIL.Image")
    ImageDraw = lazy_module("PIL.ImageDraw")

CELL_MIN, CELL_MAX = 16, 4096


def contact_sheet(
    count: int,
    load: Callable[[int], PillowImage | None],
    columns: int,
    cell: int,
    captions: Sequence[str | None],
    ground: Color,
    given_font: bytes = b"",
) -> PillowImage:
    """A sheet of images in rows, each fitted into a square cell, with a caption below it.

    Args:
        count: number of images.
        load: gives the image at a position, so that only one is in memory at a time; None leaves the cell empty.
        columns: 0 for an about square sheet.
        cell: pixels along a side.
        captions: as many as images, or none.
        ground: the background colour.
        given_font: see `font_for`.

    Raises:
        ValueError: no images, a size or count out of range, or a sheet that would be too large.
    """
    if count < 1:
        raise ValueError("a contact sheet needs at least 1 image")
    if not 0 <= columns <= 10_000:
        raise ValueError(f"columns must be from 1 to 10000, or 0 for a sheet that is about square, got {columns}")
    if not CELL_MIN <= cell <= CELL_MAX:
        raise ValueError(f"cell must be from {CELL_MIN} to {CELL_MAX} pixels, got {cell}")
    if captions and len(captions) != count:
        raise ValueError(f"{len(captions)} captions for {count} images: there must be one for each")
    columns = min(count, columns or math.ceil(math.sqrt(count)))
    rows = -(-count // columns)
    gap = max(2, cell // 16)
    letters = max(9, cell // 13)
    line = letters + gap if captions else 0
    size = check_size(columns * (cell + gap) + gap, rows * (cell + gap + line) + gap, "a contact sheet")
    sheet = Image.new("RGB", size, (ground.r, ground.g, ground.b))
    font = font_for("".join(filter(None, captions)), letters, given_font)
    ink = text_color_on(ground)
    shown = _shorten_captions(captions, cell, font)
    for position in range(count):
        left = gap + position % columns * (cell + gap)
        top = gap + position // columns * (cell + gap + line)
        one = load(position)
        if one is not None:
            one.thumbnail((cell, cell), Image.Resampling.LANCZOS)
            place = left + (cell - one.width) // 2, top + (cell - one.height) // 2
            sheet.paste(one, place, one if one.mode == "RGBA" else None)
        if captions:
            middle = left + cell // 2, top + cell + line // 2
            ImageDraw.Draw(sheet).text(middle, shown[position], (ink.r, ink.g, ink.b), font, anchor="mm")
    return sheet


def _shorten_captions(captions: Sequence[str | None], width: int, font: Font) -> list[str]:
    """Truncate captions to fit their cells. Warn if any are truncated or become identical."""
    whole = [" ".join((each or "").split()) for each in captions]
    short = {text: _truncate(text, width, font) for text in whole}
    firsts: dict[str, str] = {}
    for text, shown in short.items():
        if firsts.setdefault(shown, text) != text:
            warn(
                "content-cut",
                f'the captions "{firsts[shown]}" and "{text}" both read "{shown}": a larger `cell` shows more',
            )
            break
    else:
        for text in islice((text for text, shown in short.items() if shown != text), 1):
            warn("content-cut", f'captions such as "{text}" are cut to "{short[text]}": a larger `cell` shows more')
    return [short[text] for text in whole]


def _truncate(text: str, width: int, font: Font) -> str:
    shown, length = text, len(text)
    while length > 1 and font.getlength(shown) > width:
        length -= 1
        shown = f"{text[: length // 2].rstrip()}…{text[length // 2 - length :].lstrip()}"  # numbers come at the end
    return shown


def text_color_on(ground: Color) -> Color:
    """Black or white, whichever is more readable on the colour."""
    return Color(0, 0, 0) if ground.r * 299 + ground.g * 587 + ground.b * 114 > 128_000 else Color(255, 255, 255)


def write_text(
    image: PillowImage, text: str, x: int, y: int, size: int, ink: Color, font: bytes = b"", corner: str = "TopLeft"
) -> PillowImage:
    """Writes text at a distance of (x, y) from a corner of the image, on several lines if it has line breaks.

    Raises ValueError: a size out of range, a font that cannot be used, an unknown corner.
    """
    if not 4 <= size <= 2048:
        raise ValueError(f"size must be from 4 to 2048 pixels, got {size}")
    text = "\n".join(f"{text}\n".splitlines()).expandtabs(4)  # fonts have no glyphs for tabs or other line breaks
    letters = font_for(text, size, font)
    wide = ImageDraw.Draw(image).multiline_textbbox((0, 0), text, letters)[2]
    high = ImageDraw.Draw(image).multiline_textbbox((0, 0), f"{text}gjpqy,", letters)[3]  # one baseline for all names
    x, y = place_at(corner, image.size, (math.ceil(wide), math.ceil(high)), (x, y))
    align = "left" if corner.endswith(("Left", "Right")) else "center"
    left, top, right, bottom = ImageDraw.Draw(image).multiline_textbbox((x, y), text, letters)
    if text.strip() and (left >= image.width or top >= image.height or right <= 0 or bottom <= 0):
        warn(
            "content-cut",
            f"the text at ({x}, {y}) is outside the image, which has {image.width} x {image.height} pixels",
        )
    elif text.strip() and (left < 0 or top < 0 or right > image.width or bottom > image.height):
        warn(
            "content-cut",
            f"the text at ({x}, {y}) is cut at the edge: it reaches from ({left:.0f}, {top:.0f}) to ({right:.0f}, "
            f"{bottom:.0f}), and the image has {image.width} x {image.height} pixels; change `size`, `corner` or "
            f"the lines of {text[:60]!r}",
        )
    layer = Image.new("RGBA", image.size, (ink.r, ink.g, ink.b, 0))
    ImageDraw.Draw(layer).multiline_text((x, y), text, (ink.r, ink.g, ink.b, ink.a), letters, align=align)
    written = Image.alpha_composite(image.convert("RGBA"), layer)
    return written if image.mode == "RGBA" else written.convert("RGB")
