"""Metadata for sorting and selecting photos: camera, exposure, rating, keywords."""

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module
from meshwit.plugins.file_access.paths import compose_unicode
from meshwit.plugins.image.metadata.exif import preserved_exif, text_of_tag
from meshwit.plugins.image.metadata.keywords import preserved_xmp, strings_in_xmp

if TYPE_CHECKING:
    from PIL import Image
else:
    Image = lazy_module("PIL.Image")

_EXIF, _RATING, _ISO = 0x8769, 0x4746, 0x8827
_ISO_MAX: Final = 65_535
_LONG_ISO: Final = (0x8832, 0x8831, 0x8833)
"""Tags with room for a higher sensitivity."""
_WINDOWS_TITLE, _WINDOWS_KEYWORDS = 0x9C9B, 0x9C9E
_OF_CAMERA: Final = {"Make": 0x010F, "Model": 0x0110, "Serial": 0xA431, "Lens": 0xA434, "Offset": 0x9011}
_OF_MAKER: Final = {"Serial": "SerialNumber", "Lens": "Lens"}
_MEASURES: Final = {"Exposure": 0x829A, "Aperture": 0x829D, "FocalLength": 0x920A}
OF_PRESS: Final = ("Headline", "Credit", "Instructions", "City", "Location")
_OF_PEOPLE: Final = {
    "Label": ("Label", None),
    "Title": ("title", None),
    "Caption": ("description", 0x010E),
    "Author": ("creator", 0x013B),
    "Copyright": ("rights", 0x8298),
    **{name: (name, None) for name in OF_PRESS},
}
"""The XMP field and its fallback EXIF tag."""
LEVELS: Final = {"hierarchicalSubject": "|", "TagsList": "/", "LastKeywordXMP": "/"}
"""Hierarchical keyword fields of Lightroom, digiKam and Windows, with their separators."""


def photo_facts(image: Image.Image) -> dict[str, Any]:
    """The result of `Image.Metadata`."""
    exif = Image.Exif()
    exif.load(preserved_exif(image))
    tags: dict[Any, Any] = {**exif.get_ifd(_EXIF), **exif}
    fields = strings_in_xmp(preserved_xmp(image))
    facts: dict[str, Any] = {name: text_of_tag(tags.get(tag, "")) for name, tag in _OF_CAMERA.items()}
    facts |= {name: facts[name] or "".join(fields.get(field, ())) for name, field in _OF_MAKER.items()}
    facts |= {name: _number(tags.get(tag)) for name, tag in _MEASURES.items()}
    iso = _number(tags.get(_ISO))
    if iso in (None, _ISO_MAX):
        iso = next(filter(None, (_number(tags.get(tag)) for tag in _LONG_ISO)), iso)
    facts["Iso"] = None if iso is None else round(iso)
    facts["Rating"] = round(_number(tuple(fields.get("Rating", ())) or tags.get(_RATING)) or 0)
    facts["Keywords"] = _keywords(fields, _wide_text(tags.get(_WINDOWS_KEYWORDS)))
    facts["People"] = [*map(compose_unicode, fields.get("PersonInImage", ()))]
    for name, (field, tag) in _OF_PEOPLE.items():
        texts = fields.get(field) or [text_of_tag(tags.get(tag, ""))]
        facts[name] = "; ".join(texts) if name == "Author" else texts[0]  # others have a text for each language
    facts["Title"] = facts["Title"] or _wide_text(tags.get(_WINDOWS_TITLE))
    return {name: compose_unicode(fact) if isinstance(fact, str) else fact for name, fact in facts.items()}


def _keywords(fields: dict[str, list[str]], of_windows: str) -> list[str]:
    """The plain keywords; if there are none, the parts of hierarchical ones such as `Dogs|Terrier`, and Windows
    keywords."""
    levels = [part for name, mark in LEVELS.items() for each in fields.get(name, ()) for part in each.split(mark)]
    words = fields.get("subject") or [*levels, *of_windows.split(";")]
    return [*dict.fromkeys(compose_unicode(each.strip()) for each in words if each.strip())]


def _wide_text(value: object) -> str:
    """The text in a tag of Windows."""
    return value.decode("utf-16-le", "replace").strip("\0 ") if isinstance(value, bytes) else ""


def _number(value: Any) -> float | None:
    """The number in a field, or the first of several; None if it has none."""
    with suppress(TypeError, ValueError, IndexError, ZeroDivisionError):
        number = float(value[0] if isinstance(value, tuple) else value)
        return number if math.isfinite(number) else None
    return None
