"""User-assigned keywords, titles, names and ratings in XMP.

Only fields that remain valid after a pixel edit are kept; the others describe how to develop the original.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final
from xml.etree import ElementTree

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from PIL import Image, IptcImagePlugin
else:
    IptcImagePlugin = lazy_module("PIL.IptcImagePlugin")

XMP_BYTES_MAX: Final = 65_000
"""A JPEG holds at most 65,502 bytes of it."""
_FRAME_BYTES: Final = 1000
"""Size of a packet without its fields."""
_RDF: Final = "http://www.w3.org/1999/02/22-rdf-syntax-ns#"
_KEPT: Final = {
    "dc": "http://purl.org/dc/elements/1.1/",
    "lr": "http://ns.adobe.com/lightroom/1.0/",
    "photoshop": "http://ns.adobe.com/photoshop/1.0/",
    "Iptc4xmpCore": "http://iptc.org/std/Iptc4xmpCore/1.0/xmlns/",
    "Iptc4xmpExt": "http://iptc.org/std/Iptc4xmpExt/2008-02-29/",
    "photomechanic": "http://ns.camerabits.com/photomechanic/1.0/",
    "plus": "http://ns.useplus.org/ldf/xmp/1.0/",
    "xmpRights": "http://ns.adobe.com/xap/1.0/rights/",
}
"""Namespaces that describe the photo rather than its file."""
_XMP: Final = "http://ns.adobe.com/xap/1.0/"
_OF_FILE: Final = (
    f"{{{_KEPT['dc']}}}format",
    f"{{{_KEPT['photoshop']}}}ColorMode",
    f"{{{_KEPT['photoshop']}}}ICCProfile",
)
_EXIF: Final = "http://ns.adobe.com/exif/1.0/"
_AUX: Final = f"{{{_EXIF}aux/}}"
_POSITION: Final = f"{{{_EXIF}}}GPS"
"""Prefix of the GPS field names."""
_DATES: Final = (f"{{{_EXIF}}}DateTimeOriginal", f"{{{_KEPT['photoshop']}}}DateCreated", f"{{{_XMP}}}CreateDate")
_OF_PROGRAMS: Final = {
    "digiKam": "http://www.digikam.org/ns/1.0/",
    "MicrosoftPhoto": "http://ns.microsoft.com/photo/1.0/",
}
_TAGS: Final = (f"{{{_OF_PROGRAMS['digiKam']}}}TagsList", f"{{{_OF_PROGRAMS['MicrosoftPhoto']}}}LastKeywordXMP")
_SPHERE: Final = "http://ns.google.com/photos/1.0/panorama/"
"""Marks a panorama for viewers; valid only for the whole image."""
PANORAMA: Final = "mark of a 360° panorama"
_OF_CAMERA: Final = (f"{_AUX}Lens", f"{_AUX}LensInfo", f"{_AUX}LensSerialNumber", f"{_AUX}SerialNumber")
_MEDIA: Final = "http://ns.adobe.com/xmp/1.0/DynamicMedia/"
_OF_CHOICE: Final = (f"{{{_MEDIA}}}good", f"{{{_MEDIA}}}pick")
_OF_ORIGINAL: Final = (f"{{{_XMP}mm/}}PreservedFileName", f"{{{_XMP}mm/}}OriginalDocumentID")
_ALSO: Final = (f"{{{_XMP}}}Rating", f"{{{_XMP}}}Label", *_DATES, *_TAGS, *_OF_CAMERA, *_OF_CHOICE, *_OF_ORIGINAL)
_RAW: Final = "{http://ns.adobe.com/camera-raw-settings/1.0/}"
_TECHNICAL: Final = re.compile(r"\{http://(?:ns\.(?:adobe|apple|google)\.com|www\.(?:w3|gimp)\.org|cipa\.jp)/")
"""These vendors' other fields describe the file; fields in other namespaces may be user-entered."""
_FACES: Final = frozenset({"Regions", "RegionInfo"})
_PREFIXES: Final = {
    "x": "adobe:ns:meta/",
    "rdf": _RDF,
    "xmp": _XMP,
    "exif": _EXIF,
    "aux": _AUX[1:-1],
    "xmpDM": _MEDIA,
    "xmpMM": f"{_XMP}mm/",
    "GPano": _SPHERE,
    **_KEPT,
    **_OF_PROGRAMS,
}
_IPTC: Final = {
    5: ("dc", "title", "Alt"),
    10: ("photoshop", "Urgency", ""),
    15: ("photoshop", "Category", ""),
    20: ("photoshop", "SupplementalCategories", "Bag"),
    25: ("dc", "subject", "Bag"),
    40: ("photoshop", "Instructions", ""),
    80: ("dc", "creator", "Seq"),
    85: ("photoshop", "AuthorsPosition", ""),
    90: ("photoshop", "City", ""),
    92: ("Iptc4xmpCore", "Location", ""),
    95: ("photoshop", "State", ""),
    100: ("Iptc4xmpCore", "CountryCode", ""),
    101: ("photoshop", "Country", ""),
    103: ("photoshop", "TransmissionReference", ""),
    105: ("photoshop", "Headline", ""),
    110: ("photoshop", "Credit", ""),
    115: ("photoshop", "Source", ""),
    116: ("dc", "rights", "Alt"),
    120: ("dc", "description", "Alt"),
    122: ("photoshop", "CaptionWriter", ""),
}
"""Namespace, name and kind of list in XMP, by the number of a field."""
_WRITTEN: Final = {name: (prefix, form) for prefix, name, form in _IPTC.values()} | {
    "Rating": ("xmp", ""),
    "Label": ("xmp", ""),
    "LocationShown": ("Iptc4xmpExt", "Bag"),
    "LocationCreated": ("Iptc4xmpExt", "Bag"),
    "PersonInImage": ("Iptc4xmpExt", "Bag"),
    "hierarchicalSubject": ("lr", "Bag"),
    "TagsList": ("digiKam", "Seq"),
    "LastKeywordXMP": ("MicrosoftPhoto", "Bag"),
}
_IPTC_ONLY: Final = {
    7: "edit status",
    22: "fixture",
    30: "release date",
    37: "expiration date",
    118: "contact",
    121: "local caption",
    221: "tag and colour class",
}
_TERMS: Final = (f"{{{_KEPT['xmpRights']}}}UsageTerms", f"{{{_KEPT['photoshop']}}}Instructions")
_REPORTED: Final = {f"{{{_KEPT['dc']}}}description": "captions", f"{{{_KEPT['dc']}}}subject": "lists of keywords"}
_OF_ENCODERS: Final = re.compile(r"jpe?g|lavc|quality|(created|written|compressed|optimized) (with|by)", re.IGNORECASE)
"""Comments that software adds automatically."""
_OF_MACS: Final = re.compile(rb"[A-Za-z][\x8a\x8c\x8e\x9f][a-z]|[a-z][\x8a\x8c\x8e\x9f]|[\x81\x8d\x8f\x90\x9d]")
"""Lowercase letters from old Macs that Windows decodes as a mid-word capital or a non-letter."""
_PHOTOSHOP, _CLIPPING = 34377, 2999
"""The TIFF tag for Photoshop resources, and the resource that names the clipping path."""
_DAY, _TIME = (2, 55), (2, 60)
_ANY_LANGUAGE: Final = {"{http://www.w3.org/XML/1998/namespace}lang": "x-default"}


def preserved_xmp(image: Image.Image) -> bytes:
    """The XMP to preserve in an edited photo; empty if missing or corrupt."""
    return _build_packet(image)[0]


def _build_packet(image: Image.Image) -> tuple[bytes, list[str]]:
    """The packet, and the names of the longest fields, dropped to make it fit."""
    made = _empty_description()
    for description in _descriptions(image):
        for name, value in description.attrib.items():
            if _is_preserved(name):
                made.set(name, value)
        made.extend(part for part in description if _is_preserved(part.tag))
    named = {*made.attrib, *(part.tag for part in made)}
    made.extend(part for part in _from_iptc(image) if part.tag not in named)
    packet = _packet(made)
    if packet or not (fields := dict(_fields([made]))):
        return packet, []
    sizes = {name: len(ElementTree.tostring(part, encoding="utf-8")) for name, part in fields.items()}
    names = sorted(sizes, key=sizes.__getitem__)
    count = sum(size <= XMP_BYTES_MAX - _FRAME_BYTES for size in accumulate(map(sizes.__getitem__, names)))
    made = _empty_description()
    made.extend(fields[name] for name in names[:count])
    return _packet(made), [name.rpartition("}")[2] for name in names[count:]]


def with_panorama(packet: bytes, image: Image.Image) -> bytes:
    """The result of `preserved_xmp` for the very same pixels."""
    if not (fields := _panorama(image)):
        return packet
    made = next(iter(_parse(packet)), _empty_description())
    made.attrib |= fields
    return _packet(made) or packet


def _panorama(image: Image.Image) -> dict[str, str]:
    return _plain_fields(image, f"{{{_SPHERE}}}")


def _plain_fields(image: Image.Image, start: str) -> dict[str, str]:
    """Single-string fields whose names have this prefix."""
    descriptions = _descriptions(image)
    pairs = [pair for each in descriptions for pair in (*each.attrib.items(), *((one.tag, one.text) for one in each))]
    return {name: text.strip() for name, text in pairs if text and name.startswith(start)}


def _empty_description() -> ElementTree.Element:
    return ElementTree.Element(f"{{{_RDF}}}Description", {f"{{{_RDF}}}about": ""})


def without_position(packet: bytes) -> bytes:
    """The result of `preserved_xmp` without coordinates, also those within fields of IPTC."""
    descriptions = _parse(packet)
    for element in [part for made in descriptions for part in made.iter()]:
        element.attrib = {name: text for name, text in element.attrib.items() if not name.startswith(_POSITION)}
        element[:] = [part for part in element if not part.tag.startswith(_POSITION)]
    return _packet(descriptions[0]) if descriptions else b""


def with_fields(packet: bytes, texts: Mapping[str, Sequence[str]]) -> bytes:
    """The result of `preserved_xmp` with these fields; one without strings is removed. Raises ValueError."""
    made, kept = _empty_description(), dict(_fields(_parse(packet)))
    for short, given in texts.items():
        prefix, form = _WRITTEN[short]
        kept.pop(name := f"{{{_PREFIXES[prefix]}}}{short}", None)
        if given:
            made.append(_new_field(name, form, given))
    made.extend(kept.values())
    if not (packet := _packet(made)) and len(made):
        raise ValueError(f"the metadata is too long: a photo holds {XMP_BYTES_MAX:,} bytes of XMP")
    return packet


def common_xmp(packets: Sequence[bytes]) -> bytes:
    """XMP with the fields common to all these `preserved_xmp` packets."""
    made = _empty_description()
    fields = [dict(_fields(_parse(packet))) for packet in dict.fromkeys(packets)]
    made.extend(
        part
        for name, part in fields[0].items()
        if all(name in each and _words(each[name]) == _words(part) for each in fields)
    )
    return _packet(made)


def strings_in_xmp(packet: bytes) -> dict[str, list[str]]:
    """The strings of each preserved field, by name without namespace; the default language comes first."""
    found = {}
    for name, field in (each for each in _fields(_parse(packet)) if _is_preserved(each[0])):
        parts = sorted(field.iter(), key=lambda part: part.attrib != _ANY_LANGUAGE)
        found[name.rpartition("}")[2]] = [text for part in parts if (text := (part.text or "").strip())]
    return found


def credits_in_xmp(packet: bytes) -> dict[str, str]:
    """`Copyright` and `Author` in the result of `preserved_xmp`; each may be empty."""
    texts = strings_in_xmp(packet)
    return {"Copyright": "".join(texts.get("rights", [])[:1]), "Author": "; ".join(texts.get("creator", []))}


def terms_in_xmp(packet: bytes) -> list[str]:
    """The terms of use and the instructions in the result of `preserved_xmp`."""
    fields = dict(_fields(_parse(packet)))
    return [*filter(None, (" ".join(_words(fields[name])) for name in _TERMS if name in fields))]


def generated_in_xmp(packet: bytes) -> list[str]:
    """The IPTC digital source type, if it marks the image as fully or partly generated."""
    field = dict(_fields(_parse(packet))).get(f"{{{_KEPT['Iptc4xmpExt']}}}DigitalSourceType")
    kinds = [] if field is None else [each.rpartition("/")[2] for each in (*_words(field), *field.attrib.values())]
    return [kind for kind in kinds if kind.casefold().endswith(("algorithmicmedia", "synthetic"))]


def dropped_fields(image: Any) -> list[str]:
    """Names of user-entered fields that `preserved_xmp` drops."""
    try:
        given = IptcImagePlugin.getiptcinfo(image) or {}
    except Exception:
        given = {}  # the image is usable even with damaged metadata
    fields = {name for each in _descriptions(image) for name in (*each.attrib, *(part.tag for part in each))}
    kept = {
        name.rpartition("}")[2] for name in fields if _is_preserved(name)
    }  # programs repeat a rating in their own field
    tags = {
        name.rpartition("}")[2]
        for name in fields
        if "}" in name and not (_is_preserved(name) or _TECHNICAL.match(name))
    }
    names = [name for number, name in _IPTC_ONLY.items() if given.get((2, number))]
    if tags & _FACES:
        names.append("named frames around faces")
    names += [f"XMP such as {name[:40]}" for name in sorted(tags - _FACES - kept)[:1]]
    if any(name.startswith(f"{{{_SPHERE}}}") for name in fields):
        names.append(PANORAMA)
    if _has_clipping_path(image):
        names.append("clipping path")
    comment = image.info.get("comment") or image.info.get("Comment") or ""
    comment = _text(comment) if isinstance(comment, bytes) else str(comment)
    if comment.strip() and not _OF_ENCODERS.search(comment):
        names.append("comment")
    return names + [f"{name} (too long)" for name in _build_packet(image)[1][-3:]]


def has_unapplied_edits(image: Image.Image) -> bool:
    """True if Lightroom or Camera Raw has noted edits in a file, and not applied them to its pixels."""
    flags = {name.removeprefix(_RAW) for name, text in _plain_fields(image, _RAW).items() if text.lower() == "true"}
    return "AlreadyApplied" not in flags and not flags.isdisjoint(("HasSettings", "HasCrop"))


def _has_clipping_path(image: Any) -> bool:
    if isinstance(resources := getattr(image, "tag_v2", {}).get(_PHOTOSHOP), bytes):
        return b"8BIM" + _CLIPPING.to_bytes(2) in resources
    return isinstance(resources := image.info.get("photoshop"), dict) and _CLIPPING in resources


def overruled_fields(image: Image.Image) -> Iterator[tuple[str, str]]:
    """Kind and text of IPTC captions and keywords missing from XMP, as after an edit in older software."""
    fields = dict(_fields(_descriptions(image)))
    for older in _from_iptc(image) if fields.keys() & _REPORTED else ():
        if older.tag in _REPORTED and older.tag in fields:
            own = _letters(" ".join(_words(fields[older.tag])))
            if lost := [" ".join(text.split()) for text in older.itertext() if _letters(text) not in own]:
                yield _REPORTED[older.tag], ", ".join(lost)


def _letters(text: str) -> str:
    """IPTC may be cut short, and may lack letters beyond ASCII."""
    return re.sub(r"[^A-Za-z0-9]", "", text)


def _fields(descriptions: Sequence[ElementTree.Element]) -> Iterator[tuple[str, ElementTree.Element]]:
    """The fields by their names, also those that are written as attributes."""
    for description in descriptions:
        for name, text in description.attrib.items():
            if _is_preserved(name):
                part = ElementTree.Element(name)
                part.text = text
                yield name, part
        yield from ((part.tag, part) for part in description)


def _words(field: ElementTree.Element) -> list[str]:
    return [word for text in field.itertext() for word in text.split()]


def _packet(made: ElementTree.Element) -> bytes:
    if len(made.attrib) == 1 and not len(made):
        return b""
    whole = ElementTree.Element("{adobe:ns:meta/}xmpmeta")
    ElementTree.SubElement(whole, f"{{{_RDF}}}RDF").append(made)
    for prefix, space in _PREFIXES.items():
        ElementTree.register_namespace(prefix, space)
    text = ElementTree.tostring(whole, encoding="unicode")
    found = f'<?xpacket begin="\ufeff" id="W5M0MpCehiHzreSzNTczkc9d"?>{text}<?xpacket end="w"?>'.encode()
    return found if len(found) <= XMP_BYTES_MAX else b""


def dates_in_xmp(image: Image.Image) -> list[str]:
    """Capture date strings from XMP and IPTC, most reliable first."""
    descriptions = _descriptions(image)
    found = [text for name in _DATES for each in descriptions if (text := each.get(name) or each.findtext(name))]
    return found + [part.text or "" for part in _from_iptc(image) if part.tag in _DATES]


def _descriptions(image: Image.Image) -> list[ElementTree.Element]:
    given = image.info.get("xmp") or b""
    return _parse(given.encode() if isinstance(given, str) else bytes(given))


def _parse(data: bytes) -> list[ElementTree.Element]:
    if not data or b"<!" in data.replace(b"<!--", b""):
        return []  # a packet needs no declarations; those of entities could fill the memory
    try:
        root = ElementTree.fromstring(data.strip(b"\0 \r\n\t"))
    except ElementTree.ParseError, ValueError:
        return []  # the image is usable even with damaged metadata
    return [each for whole in root.iter(f"{{{_RDF}}}RDF") for each in whole.findall(f"{{{_RDF}}}Description")]


def _from_iptc(image: Any) -> Iterator[ElementTree.Element]:
    """The fields of IPTC, which older programs write, as XMP."""
    try:
        fields = IptcImagePlugin.getiptcinfo(image) or {}
    except Exception:
        return  # the image is usable even with damaged metadata
    if created := _created(fields.get(_DAY), fields.get(_TIME)):
        part = ElementTree.Element(f"{{{_KEPT['photoshop']}}}DateCreated")
        part.text = created
        yield part
    for number, (prefix, name, form) in _IPTC.items():
        given = fields.get((2, number))
        texts = [_text(each) for each in (given if isinstance(given, list) else [given]) if each]
        if texts:
            yield _new_field(f"{{{_KEPT[prefix]}}}{name}", form, texts)


def _new_field(name: str, form: str, texts: Sequence[str]) -> ElementTree.Element:
    part = ElementTree.Element(name)
    if form:
        items = ElementTree.SubElement(part, f"{{{_RDF}}}{form}")
        for text in texts:
            ElementTree.SubElement(items, f"{{{_RDF}}}li", _ANY_LANGUAGE if form == "Alt" else {}).text = text
    else:
        part.text = texts[0]
    return part


def _created(day: object, time: object) -> str:
    """`20250601` and `100000+0200` of IPTC as XMP writes them; empty without a day."""
    if not (isinstance(day, bytes) and (date := re.fullmatch(r"(\d{4})(\d\d)(\d\d)", _text(day)))):
        return ""
    clock = isinstance(time, bytes) and re.fullmatch(r"(\d\d)(\d\d)(\d\d)(?:([+-]\d\d)(\d\d))?", _text(time))
    if not clock:
        return "-".join(date.groups())
    return date.expand(r"\1-\2-\3") + clock.expand(r"T\1:\2:\3\4:\5").rstrip(":")


def _text(data: bytes) -> str:
    data = re.sub(rb"[\0-\x08\x0b\x0c\x0e-\x1f]", b"", data)  # XML has no such characters
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("mac-roman" if _OF_MACS.search(data) else "windows-1252", "replace")


def _is_preserved(name: str) -> bool:
    space = name[1:].split("}")[0]
    return name in _ALSO or name.startswith(_POSITION) or (space in _KEPT.values() and name not in _OF_FILE)
