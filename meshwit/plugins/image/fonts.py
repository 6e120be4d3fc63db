"""Chooses a font that has all letters of a text: Pillow's own, else one of this device.

Pillow draws an empty box for a letter that the font lacks, and its own font has little more than ASCII. Fonts of
devices differ, so a text that must look the same everywhere needs one that is given.
"""

import io
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn

if TYPE_CHECKING:
    from PIL import ImageFont
else:
    ImageFont = lazy_module("PIL.ImageFont")

type Font = "ImageFont.FreeTypeFont | ImageFont.ImageFont"
USUAL: Final = (
    "DejaVuSans.ttf",
    "NotoSans-Regular.ttf",
    "LiberationSans-Regular.ttf",
    "segoeui.ttf",
    "arial.ttf",
    "Arial.ttf",
    "Helvetica.ttc",
    "Arial Unicode.ttf",
    "NotoSansCJK-Regular.ttc",
    "msgothic.ttc",
)
"""Common system font files, plainest first."""
_LACKING: Final = "\uffff"
"""No font has this character: all draw it as the box for a missing one."""


def font_for(text: str, size: int, given: bytes = b"") -> Font:
    """Choose a font for the text. Characters missing from all common local fonts are reported and drawn as boxes.

    Args:
        text: the text to draw.
        size: its height in pixels.
        given: content of a font file; empty for a local font.

    Raises:
        ValueError: the given font is invalid or lacks a character.
    """
    if given:
        try:
            own: Font = ImageFont.truetype(io.BytesIO(given), size)
        except OSError:
            raise ValueError("the font is not a TrueType or OpenType file") from None
        if lacking := _missing_glyphs(text, own):
            raise ValueError(f"the font has no {lacking}")
        return own
    best: Font = ImageFont.load_default(size)
    lacking = _missing_glyphs(text, best)
    for name in USUAL:
        found = _load_installed(name, size) if lacking else None
        if found is not None and len(missing := _missing_glyphs(text, found)) < len(lacking):
            best, lacking = found, missing
    if lacking:
        warn(
            "characters-lost",
            f'no standard font on this device has {lacking}: pass another, font: Files.Read("name.ttf")',
        )
    return best


@lru_cache(32)
def _load_installed(name: str, size: int) -> Font | None:
    try:
        return ImageFont.truetype(name, size)
    except OSError:
        return None


def _missing_glyphs(text: str, font: Font) -> str:
    """The letters that the font lacks; empty if it has all."""
    box = _shape(_LACKING, font)
    return "".join(each for each in dict.fromkeys(text) if each.isprintable() and _shape(each, font) == box)


def _shape(letter: str, font: Font) -> tuple[object, bytes]:
    mask = font.getmask(letter)
    return mask.size, bytes(mask)
