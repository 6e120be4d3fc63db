"""Writes captions, credits, keywords and ratings into a photo, in place of all fields that had them."""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from meshwit.lang.types import describe
from meshwit.plugins.file_access.paths import compose_unicode
from meshwit.plugins.image.metadata.exif import with_string_tags
from meshwit.plugins.image.metadata.field_reading import LEVELS, OF_PRESS
from meshwit.plugins.image.metadata.keywords import strings_in_xmp, with_fields


class _FactPlaces(NamedTuple):
    """The XMP field, the EXIF tag that mirrors it, and alternative tags to remove."""

    field: str
    tag: int = 0
    others: tuple[int, ...] = ()


_PLACES: Final = {
    "Title": _FactPlaces("title", others=(0x9C9B,)),
    "Caption": _FactPlaces("description", 0x010E, (0x9C9F,)),
    "Author": _FactPlaces("creator", 0x013B, (0x9C9D,)),
    "Copyright": _FactPlaces("rights", 0x8298),
    "Keywords": _FactPlaces("subject", others=(0x9C9E,)),
    "People": _FactPlaces("PersonInImage"),
    "Rating": _FactPlaces("Rating", others=(0x4746, 0x4749)),
    "Label": _FactPlaces("Label"),
    **{name: _FactPlaces(name) for name in OF_PRESS},
}
_LISTS: Final = ("Keywords", "People")
_NOT_IN_XML: Final = re.compile(r"[\0-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


class WrittenFacts:
    """The map of `Image.WithMetadata`. All methods raise ValueError."""

    def __init__(self, facts: Mapping[str, Any]) -> None:
        if unknown := [name for name in facts if name.capitalize() not in _PLACES]:
            raise ValueError(f'"{unknown[0]}" cannot be written into a photo, only {", ".join(_PLACES)}')
        self._texts = {_PLACES[name.capitalize()]: _to_strings(name.capitalize(), fact) for name, fact in facts.items()}

    def apply_to_exif(self, exif: bytes) -> bytes:
        """Apply the fields to the result of `preserved_exif`."""
        written = {places.tag: "; ".join(texts) for places, texts in self._texts.items() if places.tag}
        return with_string_tags(exif, written | {tag: "" for places in self._texts for tag in places.others})

    def apply_to_xmp(self, packet: bytes) -> bytes:
        """Apply the fields to the result of `preserved_xmp`. Retained keywords keep their hierarchy, as in
        `Dogs|Terrier`."""
        fields = {places.field: texts for places, texts in self._texts.items()}
        if "subject" in fields:
            before, words = strings_in_xmp(packet), set(map(compose_unicode, fields["subject"]))
            for name, mark in LEVELS.items():
                fields[name] = [each for each in before.get(name, ()) if compose_unicode(each.split(mark)[-1]) in words]
        if fields.keys() & {"City", "Location"}:
            fields |= {"LocationShown": [], "LocationCreated": []}
        return with_fields(packet, fields)


def _to_strings(name: str, fact: Any) -> list[str]:
    if fact is None:
        return []
    if name == "Rating":
        if isinstance(fact, bool) or fact not in range(-1, 6):
            raise ValueError(f"a Rating is a whole number from -1 to 5, not {describe(fact)}")
        return [str(int(fact))]
    if name in _LISTS and not isinstance(fact, list | tuple):
        raise ValueError(f'{name} are a collection, as `Text.Split(text, ",")` makes it, not {describe(fact)}')
    texts = [each for each in fact if each is not None] if name in _LISTS else [fact]
    for text in texts:
        if not isinstance(text, str) or _NOT_IN_XML.search(text):
            raise ValueError(f"{name} needs text without control characters, not {describe(text)}")
    return [*dict.fromkeys(filter(None, map(str.strip, texts)))]
