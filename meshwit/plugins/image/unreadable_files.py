"""Says what a file is that cannot be opened as an image."""

import io
import re
from typing import BinaryIO, Final

from meshwit.blob import size_text

READABLE_NAMES: Final = "PNG, JPEG, WebP, TIFF, GIF, BMP, TGA, PPM, JPEG 2000, AVIF, HEIC and OpenEXR"
_SIGNATURES: Final = {
    rb"II[*+]\0|MM\0[*+]": "a TIFF that is damaged or of a rare kind",
    rb"8BPS": "a Photoshop file",
    rb"gimp xcf": "a GIMP file",
    rb"#\?(RADIANCE|RGBE)": "a Radiance HDR image",
    rb"SDPX|XPDS": "a DPX image",
    rb"\x80\x2a\x5f\xd7|\xd7\x5f\x2a\x80": "a Cineon image",
    rb"\x01\xda[\0\x01][\x01\x02]": "an SGI (Iris) image",
    rb"\xff\x0a|\0\0\0\x0cJXL ": "a JPEG XL image",
    rb"DDS ": "a DDS texture",
    rb"qoif": "a QOI image",
    rb"\0\0\x01\0[^\0]\0|icns": "an icon file",
    rb"SIMPLE  =": "a FITS image",
    rb".{128}DICM": "a DICOM image",
    rb"IIRO|IIU\0|FUJIFILM|....ftypcrx ": "a camera's RAW file",
    rb"%PDF-": "a PDF document",
    rb"%!PS|\xc5\xd0\xd3\xc6": "a PostScript file",
    rb"(\xef\xbb\xbf)?\s*(<[?!][^>]*>\s*)*<svg": "an SVG drawing",
}


def describe_content(file: BinaryIO) -> str:
    """The file's format or else its first bytes, and the readable formats."""
    try:
        file.seek(0)
        head = file.read(1024)
        size = file.seek(0, io.SEEK_END)
    except OSError, ValueError:
        return "its bytes cannot be read"
    if not head:
        return f"it is empty, {size} bytes"
    names = (f"it is {name}" for signature, name in _SIGNATURES.items() if re.match(signature, head, re.DOTALL))
    content = next(names, f"{size_text(size)} that begin with {head[:24]!r}")
    return f"{content}; the readable formats are {READABLE_NAMES}"
