"""Photo metadata that remains valid after a pixel edit: date, location, camera, author, copyright and keywords.

Orientation, dimensions, preview and maker notes are dropped: pixels are upright, and the rest describe the original
file.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module
from meshwit.plugins.image.metadata.keywords import common_xmp, dates_in_xmp, preserved_xmp

if TYPE_CHECKING:
    from email import utils as mail

    from PIL import Image, TiffImagePlugin
else:
    mail = lazy_module("email.utils")
    Image = lazy_module("PIL.Image")
    TiffImagePlugin = lazy_module("PIL.TiffImagePlugin")

ORIENTATION = 0x0112
EXIF_BYTES_MAX = 65_000
"""A JPEG holds at most 65,533 bytes of it."""
_EXIF, _GPS = 0x8769, 0x8825
_DESCRIBING = frozenset(
    [
        0x010E,
        0x010F,
        0x0110,
        0x011A,
        0x011B,
        0x0128,
        0x0131,
        0x0132,
        0x013B,
        0x013C,
        0x4746,
        0x4749,
        0x8298,
        *range(0x9C9B, 0x9CA0),
    ]
)
"""Description, camera, resolution, software, date, artist, host, rating, copyright, and the strings of Windows."""
_DESCRIPTION = 0x010E
_LAYOUT = re.compile(r'\{"shape": \[[\d, ]*\](, "axes": "\w*")?\}')
"""A description by which tifffile arranges the pixels of one file."""
_PNG_TEXTS = {"Description": _DESCRIPTION, "Author": 0x013B, "Copyright": 0x8298}
_MAKER_NOTE, _COLOR_SPACE, _WIDTH, _HEIGHT, _INTEROPERABILITY = 0x927C, 0xA001, 0xA002, 0xA003, 0xA005
_SRGB, _UNCALIBRATED, _INDEX, _ADOBE_RGB = 1, 0xFFFF, 1, "R03"
_ACROSS, _DOWN, _UNIT, _INCH = 0x011A, 0x011B, 0x0128, 2
_UNITS_PER_INCH = {_INCH: 1.0, 3: 2.54}
_USUAL_DOTS = (0, 1, 72, 96)
"""Defaults that software writes when the resolution is unknown."""
_TAKEN, _DIGITIZED, _CHANGED, _OFFSET = 0x9003, 0x9004, 0x0132, 0x9011
_FRACTIONS = {_TAKEN: 0x9291, _DIGITIZED: 0x9292}
"""Tags with the fractions of a second, by which the photos of a burst differ."""
_DATE = re.compile(r"(\d{4})[-:](\d\d?)[-:](\d\d?)(?:[ T]+(\d\d?)[-:](\d\d?)(?:[-:](\d\d?)(\.\d+)?)?)?")
_PROCESSED_BY, _OWN_NAME, _MAKE = 0x000B, "meshwit", 0x010F
_XMP, _BYTES = 700, 1
_KIND, _REDUCED, _PARTS, _DNG_VERSION = 254, 1, 330, 50706


def preserved_info(image: Image.Image) -> dict[Any, bytes]:
    """The `info` to preserve in an edited photo: `exif` and `xmp`, if present."""
    found = {"exif": preserved_exif(image), "xmp": preserved_xmp(image)}
    return {name: data for name, data in found.items() if data}


def preserved_exif(image: Image.Image) -> bytes:
    """The EXIF to preserve in an edited photo; empty if missing or corrupt."""
    try:
        found = image.getexif()
        preserved = Image.Exif()
        preserved.update(_writable({tag: found[tag] for tag in _DESCRIBING & set(found)}))
        if _LAYOUT.match(str(found.get(_DESCRIPTION))):
            preserved.pop(_DESCRIPTION, None)
        texts = {tag: image.info.get(name) for name, tag in _PNG_TEXTS.items() if tag not in preserved}
        preserved.update({tag: text.encode() for tag, text in texts.items() if isinstance(text, str) and text})
        dots = image.info.get("dpi", (0, 0))
        if preserved.get(_ACROSS, 0) in _USUAL_DOTS and round(dots[0]) not in _USUAL_DOTS:
            preserved[_ACROSS], preserved[_DOWN], preserved[_UNIT] = float(dots[0]), float(dots[1]), _INCH
        dropped = (_MAKER_NOTE, _WIDTH, _HEIGHT, _INTEROPERABILITY)
        details: dict[int, Any] = {tag: value for tag, value in found.get_ifd(_EXIF).items() if tag not in dropped}
        if _TAKEN not in details and (created := _created_by_png(image)):
            details[_TAKEN] = created
        if _COLOR_SPACE in details:
            details[_COLOR_SPACE] = _SRGB
        for tag, part in ((_EXIF, details), (_GPS, dict(found.get_ifd(_GPS)))):
            if part:
                preserved[tag] = _writable(part)
        return _encode(preserved)
    except Exception:
        return b""  # the image is usable even with damaged metadata


def common_info(infos: Sequence[Mapping[Any, Any]]) -> dict[Any, bytes]:
    """The `info` for a combined image: the fields common to all its parts."""
    found: list[Image.Exif] = []
    for data in {info.get("exif", b"") for info in infos}:
        found.append(Image.Exif())
        found[-1].load(data)
    common = Image.Exif()
    common.update(_writable(_common_entries([{tag: each[tag] for tag in _DESCRIBING & set(each)} for each in found])))
    if details := _common_entries([each.get_ifd(_EXIF) for each in found]):
        common[_EXIF] = _writable(details)
    if place := _common_entries([{_GPS: dict(each.get_ifd(_GPS))} for each in found]).get(_GPS):
        common[_GPS] = _writable(place)
    made = {"exif": _encode(common), "xmp": common_xmp([info.get("xmp", b"") for info in infos])}
    return {name: data for name, data in made.items() if data}


def credits_in_exif(exif: bytes) -> dict[str, str]:
    """`Copyright` and `Author` in the result of `preserved_exif`; each may be empty."""
    found = Image.Exif()
    found.load(exif)
    return {name: text_of_tag(found.get(_PNG_TEXTS[name], "")) for name in ("Copyright", "Author")}


def with_credit(exif: bytes, kind: str, text: str) -> bytes:
    """The result of `preserved_exif` with the copyright or author set."""
    return _with_tags(exif, {_PNG_TEXTS[kind]: text.encode()}, parts=(_EXIF, _GPS))


def with_string_tags(exif: bytes, texts: Mapping[int, str]) -> bytes:
    """The result of `preserved_exif` with these tags; an empty text removes one. Raises ValueError."""
    made = _with_tags(exif, {tag: text.encode() or None for tag, text in texts.items()}, parts=(_EXIF, _GPS))
    if not made and any(texts.values()):
        raise ValueError(f"the metadata is too long: a photo holds {EXIF_BYTES_MAX:,} bytes of EXIF")
    return made


def text_of_tag(value: object) -> str:
    """The value of a string tag."""
    text = _text(value)
    with suppress(UnicodeError):  # Pillow reads all as Latin-1, and most programs write UTF-8
        text = text.encode("latin-1").decode()
    return "; ".join(filter(None, map(str.strip, text.split("\0"))))  # a copyright may have two parts


def _common_entries(maps: Sequence[Mapping[Any, Any]]) -> dict[Any, Any]:
    return {name: value for name, value in maps[0].items() if all(each.get(name) == value for each in maps)}


def new_exif(taken: datetime | None, artist: str, copyright: str, place: tuple[float, float] | None = None) -> bytes:
    """Create metadata for an image without any; empty if nothing is known. `place` is degrees north and east."""
    made = Image.Exif()
    texts = {_PNG_TEXTS["Author"]: artist, _PNG_TEXTS["Copyright"]: copyright}
    made.update({tag: text.encode() for tag, text in texts.items() if text})
    if taken is not None:
        offset = {_OFFSET: f"{zone[:3]}:{zone[3:5]}"} if (zone := f"{taken:%z}") else {}
        made[_EXIF] = {_TAKEN: f"{taken:%Y:%m:%d %H:%M:%S}", _FRACTIONS[_TAKEN]: f"{taken:%f}"[:3], **offset}
    if place is not None:
        north, east = place
        made[_GPS] = {1: "NS"[north < 0], 2: _sexagesimal(north), 3: "EW"[east < 0], 4: _sexagesimal(east)}
    return _encode(made)


def without_gps(exif: bytes) -> bytes:
    """The result of `preserved_exif` without a position."""
    return _with_tags(exif, {}, parts=(_EXIF,))


def printed_dots(exif: bytes) -> tuple[float, float] | None:
    """Like `dots_per_inch`, but also None for screen defaults."""
    dots = dots_per_inch(exif)
    return None if dots is None or round(dots[0]) in _USUAL_DOTS else dots


def keep_only_dpi(exif: bytes) -> bytes:
    """Reduce the result of `preserved_exif` to its DPI; empty for screen defaults."""
    dots = printed_dots(exif)
    return b"" if dots is None else _with_tags(b"", {_ACROSS: dots[0], _DOWN: dots[1], _UNIT: _INCH}, ())


def has_only_dpi(exif: bytes) -> bool:
    """True if the result of `preserved_exif` holds only the DPI."""
    found = Image.Exif()
    found.load(exif)
    return set(found) <= {_ACROSS, _DOWN, _UNIT, _PROCESSED_BY}


def with_dpi(exif: bytes, dots: float) -> bytes:
    """The result of `preserved_exif` with the given DPI."""
    return _with_tags(exif, {_ACROSS: dots, _DOWN: dots, _UNIT: _INCH}, parts=(_EXIF, _GPS))


def for_same_pixels(exif: bytes, image: Image.Image, *, are_upright: bool = False) -> bytes:
    """The result of `preserved_exif` for pixels with the colours of an opened image, and with its orientation."""
    tags = {} if are_upright or (orientation := orientation_of(image)) == 1 else {ORIENTATION: orientation}
    colors: dict[int, Any] = {}
    with suppress(Exception):  # the image is usable even with damaged metadata
        if image.getexif().get_ifd(_EXIF).get(_COLOR_SPACE, _SRGB) != _SRGB:
            colors[_COLOR_SPACE] = _UNCALIBRATED
    if is_adobe_rgb(image):
        colors[_INTEROPERABILITY] = {_INDEX: _ADOBE_RGB}
    return _with_tags(exif, tags, (_EXIF, _GPS), colors)


def _with_tags(exif: bytes, tags: dict[int, Any], parts: Sequence[int], details: dict[int, Any] | None = None) -> bytes:
    found, made = Image.Exif(), Image.Exif()
    found.load(exif)
    tags = _writable({tag: found[tag] for tag in _DESCRIBING & set(found)}) | tags
    made.update({tag: value for tag, value in tags.items() if value is not None})
    made.update({tag: _writable(part) for tag in parts if (part := found.get_ifd(tag))})
    if details:
        made[_EXIF] = _writable(found.get_ifd(_EXIF)) | details
    return _encode(made)


def _sexagesimal(degrees: float) -> tuple[float, float, float]:
    minutes, seconds = divmod(round(abs(degrees) * 3600, 4), 60)
    return (*divmod(minutes, 60), round(seconds, 4))


def _encode(exif: Image.Exif) -> bytes:
    """Encode EXIF with meshwit's marker; empty if it has no tags or is too large for a JPEG."""
    if not len(exif):
        return b""
    exif[_PROCESSED_BY] = _OWN_NAME
    data = exif.tobytes()
    return data if len(data) <= EXIF_BYTES_MAX else b""


def _writable(tags: Mapping[int, Any]) -> dict[int, Any]:
    """Tags with their strings' original bytes: Pillow reads them as Latin-1, and would write `?` for non-ASCII
    characters."""
    return {tag: _ReadText(value) if isinstance(value, str) else value for tag, value in tags.items()}


class _ReadText(str):
    """A string written back with its original bytes. Plain bytes would become numbers in tags unknown to Pillow,
    such as the lens."""

    __slots__ = ()

    def encode(self, encoding: str = "", errors: str = "") -> bytes:
        """Its bytes, whatever encoding is asked for."""
        return super().encode("latin-1" if max(self, default="") <= "\xff" else "utf-8")


def tiff_tags(info: Mapping[Any, bytes]) -> TiffImagePlugin.ImageFileDirectory_v2:
    """The `exif` and `xmp` of an image's `info`, as tags of a TIFF."""
    exif = Image.Exif()
    exif.load(info.get("exif", b""))
    tags = TiffImagePlugin.ImageFileDirectory_v2()
    for tag, value in _writable(exif).items():
        tags[tag] = _writable(exif.get_ifd(tag)) if tag in (_EXIF, _GPS) else value
    if "xmp" in info:
        tags.tagtype[_XMP] = _BYTES
        tags[_XMP] = info["xmp"]
    return tags


def dots_per_inch(exif: bytes) -> tuple[float, float] | None:
    """A photo's print resolution; None if not recorded."""
    try:
        found = Image.Exif()
        found.load(exif)
        scale = _UNITS_PER_INCH[found.get(_UNIT, _INCH)]
        across, down = float(found[_ACROSS]) * scale, float(found[_DOWN]) * scale
    except Exception:
        return None  # without it, or damaged
    return (across, down) if across > 0 and down > 0 else None


def taken_at(image: Image.Image, *, or_edited: bool = True) -> datetime | None:
    """When a photo was taken, by its camera's clock; None if not recorded."""
    try:
        found = image.getexif()
        details = found.get_ifd(_EXIF)
        exact = [f"{_text(details.get(tag))}.{_text(details.get(fraction))}" for tag, fraction in _FRACTIONS.items()]
        xmp_dates = dates_in_xmp(image)
        # A scan is digitized later than it was taken; on the same day EXIF has the finer time.
        older = [text for text in xmp_dates[:1] if text[:10].replace("-", ":") < exact[1][:10]]
        edited = found.get(_CHANGED) if or_edited else ""
        texts = [exact[0], *older, exact[1], *xmp_dates, _created_by_png(image), edited]
    except Exception:
        return None  # the image is usable even with damaged metadata
    for text in texts:
        if written := _DATE.match(_text(text)):
            *whole, fraction = written.groups("0")
            year, month, day, hour, minute, second = map(int, whole)
            with suppress(ValueError):
                return datetime(year, month, day, hour, minute, second, int(fraction[1:7].ljust(6, "0")))
    return None


def _created_by_png(image: Image.Image) -> str:
    """A PNG's `Creation Time` in EXIF format; empty if missing. The PNG standard uses email date format."""
    text = _text(image.info.get("Creation Time", ""))
    if written := _DATE.match(text):
        return "{}:{:0>2}:{:0>2} {:0>2}:{:0>2}:{:0>2}".format(*written.groups("0"))
    with suppress(ValueError):
        return f"{mail.parsedate_to_datetime(text):%Y:%m:%d %H:%M:%S}" if text else ""
    return ""


def is_original(image: Image.Image, *, is_result: bool = False) -> bool:
    """True for a photo with a camera or a date that was not made here.

    Args:
        is_result: a script is known to have written it. Results without EXIF bear no mark, but may have a date in XMP.
    """
    try:
        found = image.getexif()
        is_photo = _MAKE in found or not {_MAKER_NOTE, _WIDTH, _TAKEN}.isdisjoint(found.get_ifd(_EXIF))
        is_photo = is_photo or (not is_result and bool(dates_in_xmp(image)))
        return is_photo and found.get(_PROCESSED_BY) != _OWN_NAME
    except Exception:
        return False  # it is damaged


def _text(value: object) -> str:
    return str(value).strip("\0 ")


def is_adobe_rgb(image: Image.Image) -> bool:
    """True if the camera says that a photo has these colours."""
    try:
        found = image.getexif()
        is_other = found.get_ifd(_EXIF).get(_COLOR_SPACE) != _SRGB
        return is_other and _text(found.get_ifd(_INTEROPERABILITY).get(_INDEX)) == _ADOBE_RGB
    except Exception:
        return False  # it says nothing, or is damaged


def is_camera_raw(image: Image.Image) -> bool:
    """True for a TIFF that begins with a preview of sensor data, as DNG, NEF, ARW and CR2 do."""
    tags = getattr(image, "tag_v2", None)
    if tags is None:
        return False
    return _DNG_VERSION in tags or (tags.get(_KIND) == _REDUCED and _PARTS in tags) or _starts_as_cr2(image)


def _starts_as_cr2(image: Any) -> bool:
    image.fp.seek(8)  # Pillow seeks before it reads
    return bool(image.fp.read(3) == b"CR\x02")


def upright_size(image: Image.Image) -> tuple[int, int]:
    """Width and height of an opened image, which is not decoded yet, as it is to be shown."""
    width, height = image.size
    if image.format == "TIFF":  # its `size` is upright in some versions of Pillow
        tags = image.tag_v2  # type: ignore[attr-defined]
        width, height = tags[256], tags[257]
    return (height, width) if orientation_of(image) >= 5 else (width, height)


def orientation_of(image: Image.Image) -> int:
    """The orientation from EXIF, 1 to 8; 1 if there is none."""
    try:
        found = int(image.getexif().get(ORIENTATION, 1))
    except Exception:
        return 1  # the image is usable even with damaged metadata
    return found if 1 <= found <= 8 else 1
