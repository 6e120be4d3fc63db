"""Detect gaps left in a JPEG by a faulty card or an interrupted copy, which decoders would render as pixels."""

import io
import re
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from PIL import Image
else:
    Image = lazy_module("PIL.Image")

_END: Final = b"\xff\xd9"
_LAST_ZEROS: Final = bytes(16)
_SECTOR: Final = bytes(512)
_ZEROS: Final = re.compile(b"\0+")
_MISSING: Final = (128, (128, 128, 128))
"""The grey that decoders give pixels without data."""
_MORE: Final = b"\x55\xaa" * 128
_SEQUENTIAL, _TABLES, _SCAN = (0xC0, 0xC1), 0xC4, 0xDA
_FIRST_AC_TABLE, _END_OF_BLOCK = 0x10, 0


def refuse_holes(data: bytes) -> None:
    """Raises OSError for a JPEG with zeros in the place of pixels."""
    pixels_at, may_be_flat = _head(data)
    end = data.find(_END, pixels_at)
    if end < 0 and data.endswith(_LAST_ZEROS):
        raise OSError("its end is filled with zeros")
    hole = _ZEROS.match(data, at) if (at := data.find(_SECTOR, pixels_at, end)) >= 0 else None
    is_padding = hole is not None and data[hole.end() : hole.end() + 1] in (b"\xff", b"")  # before a marker
    if hole is not None and not is_padding and not may_be_flat:
        raise OSError(f"{len(hole[0]):,} bytes in it are filled with zeros")


def refuse_early_end(data: bytes, decoded: Image.Image) -> None:
    """Raise OSError if a JPEG's end marker precedes its last pixels, as left by recovery tools.

    Its last pixel is then grey. Inserting bytes before the marker changes such an image, but not an intact one.
    """
    if decoded.getpixel((decoded.width - 1, decoded.height - 1)) not in _MISSING:
        return
    end = data.find(_END, _head(data)[0])
    if end >= 0 and _pixels(data) != _pixels(data[:end] + _MORE + _END):
        raise OSError("its lower part is missing")


def _pixels(data: bytes) -> bytes:
    with Image.open(io.BytesIO(data), formats=["JPEG"]) as image:
        return image.tobytes()


def _head(data: bytes) -> tuple[int, bool]:
    """Where the pixels begin, and whether zeros can stand for an area of one colour there: the code of zeros ends a
    block, or the file is progressive."""
    at, is_sequential, has_short_end = 2, False, False
    while data[at : at + 1] == b"\xff" and (kind := data[at + 1]) != _SCAN:
        if kind == 0xFF:  # a filler
            at += 1
            continue
        end = at + 2 + int.from_bytes(data[at + 2 : at + 4], "big")
        is_sequential |= kind in _SEQUENTIAL
        table = at + 4
        while kind == _TABLES and table + 17 < end:
            has_short_end |= (data[table], data[table + 17]) == (_FIRST_AC_TABLE, _END_OF_BLOCK)
            table += 17 + sum(data[table + 1 : table + 17])
        at = end
    return at, has_short_end or not is_sequential or data[at : at + 1] != b"\xff"
