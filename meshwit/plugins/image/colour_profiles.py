"""Determine a photo's colour profile and convert to sRGB."""

import io
import struct
from functools import cache
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.plugins.image.metadata.exif import is_adobe_rgb
from meshwit.plugins.image.tone_mapping import color_table

if TYPE_CHECKING:
    from PIL import Image, ImageCms
else:
    ImageCms = lazy_module("PIL.ImageCms")

_D50: Final = 0.9642, 1.0, 0.8249
_ADOBE_RGB: Final = {
    b"r": (0.60974, 0.31111, 0.01947),
    b"g": (0.20528, 0.62567, 0.06087),
    b"b": (0.14919, 0.06322, 0.74457),
}
"""Its primaries as XYZ, adapted to the white of profiles."""
_ADOBE_GAMMA: Final = 563
"""In 256ths."""
_HEAD_BYTES: Final = 128
_DATE_AT: Final = 24
_SYSTEM: Final = slice(40, 44)
_PRINT_SPACES: Final = ("Adobe RGB", "ProPhoto", "ROMM", "eciRGB", "Display P3")


def profile_of(image: Image.Image) -> bytes | None:
    """The ICC profile of an opened image. Cameras that are set to Adobe RGB embed none, and say so in EXIF."""
    embedded: bytes | None = image.info.get("icc_profile")
    return embedded or (_adobe_rgb() if is_adobe_rgb(image) else None)


def print_space_of(image: Image.Image) -> str:
    """The name of the wide colour space of an opened image, if it is a well-known one; else empty."""
    profile = profile_of(image) or b""
    if profile == _adobe_rgb():
        return "Adobe RGB"
    names = (name for name in _PRINT_SPACES if name.encode() in profile or name.encode("utf-16-be") in profile)
    return next(names, "")


def unprofiled_to_srgb(pixels: Image.Image, image: Image.Image) -> Image.Image:
    """The pixels of an opened image without an ICC profile in sRGB; a HEIC may name its colours by numbers instead."""
    named = image.info.get("nclx_profile") or {}
    table = color_table(named.get("transfer_characteristics", 0), named.get("color_primaries", 0))
    return pixels if table is None or pixels.mode == "L" else pixels.filter(table)


def to_srgb(image: Image.Image, profile: bytes | None) -> Image.Image:
    """The pixels, which have the colours of this profile, in sRGB."""
    if profile is None or profile == srgb_profile():
        return image
    try:
        source = ImageCms.ImageCmsProfile(io.BytesIO(profile))
        mode = "RGBA" if image.mode == "RGBA" else "RGB"
        if source.profile.xcolor_space.strip() != {"CMYK": "CMYK", "L": "GRAY"}.get(image.mode, "RGB"):
            return image
        found = ImageCms.profileToProfile(image, source, ImageCms.createProfile("sRGB"), outputMode=mode)
    except ImageCms.PyCMSError, OSError:
        return image  # the image is usable even with a damaged profile
    return image if found is None else found.convert("L") if image.mode == "L" else found


@cache
def srgb_profile() -> bytes:
    """The ICC profile of sRGB, with a fixed date: the same pixels give the same file."""
    made = bytearray(ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes())
    struct.pack_into(">6H", made, _DATE_AT, 2000, 1, 1, 0, 0, 0)
    made[_SYSTEM] = bytes(4)
    return bytes(made)


@cache
def _adobe_rgb() -> bytes:
    """A version 2 matrix profile; Pillow can only create sRGB."""
    tags = {b"wtpt": b"XYZ " + bytes(4) + _pack_fixed_point(_D50)}
    for color, primary in _ADOBE_RGB.items():
        tags[color + b"XYZ"] = b"XYZ " + bytes(4) + _pack_fixed_point(primary)
        tags[color + b"TRC"] = struct.pack(">4s4xIH2x", b"curv", 1, _ADOBE_GAMMA)
    table, end = struct.pack(">I", len(tags)), _HEAD_BYTES + 4 + 12 * len(tags)
    for name, data in tags.items():
        table += struct.pack(">4sII", name, end, len(data))
        end += len(data)
    head = struct.pack(">I4xI4s4s4s12x4s28x", end, 0x02100000, b"mntr", b"RGB ", b"XYZ ", b"acsp") + _pack_fixed_point(
        _D50
    )
    return head.ljust(_HEAD_BYTES, b"\0") + table + b"".join(tags.values())


def _pack_fixed_point(numbers: tuple[float, float, float]) -> bytes:
    return struct.pack(">3i", *(round(each * 65536) for each in numbers))
