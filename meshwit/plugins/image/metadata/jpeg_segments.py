"""Replace a JPEG's metadata without re-encoding, which would lose quality."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

_START, _END = b"\xff\xd8", b"\xff\xd9"
_JFIF, _METADATA, _PROFILE, _ADOBE = 0xE0, 0xE1, 0xE2, 0xEE
_MARKER: Final = re.compile(rb"\xff[^\0\xd0-\xd7\xff]")
"""In scan data, 0xFF is followed by zero or a restart number."""
_XMP_NAME: Final = b"http://ns.adobe.com/xap/1.0/\0"
_PROFILE_PART_BYTES: Final = 65_000


def with_metadata(data: bytes, info: Mapping[str, bytes], dots: float | None) -> bytes:
    """Copy only a JPEG's pixels into a new file, without any preview or trailing clip.

    Args:
        info: the `exif`, `xmp` and `icc_profile` to write, each optional.
        dots: dots per inch; None keeps the JFIF value.
    """
    segments = list(_segments(data))
    made = []
    # This segment and Adobe's determine the colour encoding, partly by their presence.
    if jfif := next((each for kind, each in segments if kind == _JFIF and each[4:9] == b"JFIF\0"), None):
        density = jfif[11:16] if dots is None else b"\1" + 2 * round(dots).to_bytes(2)
        made.append(_segment(_JFIF, jfif[4:11] + density + b"\0\0"))
    if exif := info.get("exif"):
        made.append(_segment(_METADATA, exif))
    if xmp := info.get("xmp"):
        made.append(_segment(_METADATA, _XMP_NAME + xmp))
    profile = info.get("icc_profile", b"")
    parts = [profile[at : at + _PROFILE_PART_BYTES] for at in range(0, len(profile), _PROFILE_PART_BYTES)]
    made += [_segment(_PROFILE, b"ICC_PROFILE\0%c%c" % (at, len(parts)) + part) for at, part in enumerate(parts, 1)]
    return b"".join([_START, *made, *(each for kind, each in segments if kind < _JFIF or kind == _ADOBE), _END])


def _segments(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Kind and bytes of each segment between start and end; that of a scan has its pixels."""
    found = _MARKER.search(data, len(_START))
    while found is not None and found[0] != _END:
        later = _MARKER.search(data, found.end() + int.from_bytes(data[found.end() : found.end() + 2]))
        yield found[0][1], data[found.start() : later.start() if later else len(data)]
        found = later


def _segment(kind: int, content: bytes) -> bytes:
    return bytes([0xFF, kind]) + (len(content) + 2).to_bytes(2) + content
