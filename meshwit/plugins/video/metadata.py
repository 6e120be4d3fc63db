"""The metadata of a film that stays true when it is written anew: date, place, title, author and copyright."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

from meshwit.plugins.image.keywords import texts_in_xmp
from meshwit.plugins.image.metadata import new_exif

_NAMES: Final = {
    **{name: name for name in ("creation_time", "location", "title", "artist", "copyright", "comment", "date")},
    "com.apple.quicktime.creationdate": "date",
    "com.apple.quicktime.location.iso6709": "location",
}
"""Names in a new film, by those in the old one."""
_ELSEWHERE: Final = {
    "artist": (("com.apple.quicktime.artist", "com.apple.quicktime.author", "author"), ("creator",)),
    "copyright": (("com.apple.quicktime.copyright",), ("rights",)),
    "title": (("com.apple.quicktime.title",), ("title",)),
    "date": (("com.apple.quicktime.creationdate",), ("DateTimeOriginal", "DateCreated")),
}
"""Other names, and then the fields of XMP, under which programs keep the same."""
WITH_XMP: Final = {"export_xmp": "1"}
"""The option by which FFmpeg gives the XMP of an MP4 or QuickTime file."""
_OWN_NAME: Final = "meshwit"
_DEGREES: Final = re.compile(r"([+-]\d\d?(?:\.\d+)?)([+-]\d{1,3}(?:\.\d+)?)(?![\d.])")
"""A place by ISO 6709, as phones write it."""
_DATES: Final = ("com.apple.quicktime.creationdate", "date", "creation_time")
"""The first two are the time at the place, if they have one; the last is UTC, unless the camera knows no time zone."""


def lasting_metadata(container: Any) -> dict[str, str]:
    """The metadata of an opened film, for a new one; if there is any, with the mark of a film that was made here."""
    told = _told(container)
    lasting = {kept: told[name] for name, kept in _NAMES.items() if name in told}
    return lasting and {**lasting, "encoding_tool": _OWN_NAME}


def still_metadata(container: Any, seconds: float) -> bytes:
    """The EXIF of the frame that an opened film shows after `seconds`: date, place and author; may be empty."""
    told, start = _told(container), started_at(container)
    taken = None if start is None else start + timedelta(seconds=seconds)
    degrees = _DEGREES.match(lasting_metadata(container).get("location", ""))
    place = (float(degrees[1]), float(degrees[2])) if degrees else None
    return new_exif(taken, told.get("artist", ""), told.get("copyright", ""), place)


def started_at(container: Any) -> datetime | None:
    """When an opened film was taken, as its camera wrote it; None if it does not tell."""
    told = _told(container)
    for name in _DATES:
        if ":" in told.get(name, ""):
            with suppress(ValueError):
                return datetime.fromisoformat(told[name]).replace(tzinfo=None)
    return None


def is_in_utc(container: Any) -> bool:
    """True if `started_at` has no time of the place to go by."""
    told = _told(container)
    return [name for name in _DATES if ":" in told.get(name, "")] == ["creation_time"]


def is_made_here(container: Any) -> bool:
    """True for an opened film with the mark of `lasting_metadata`."""
    return _told(container).get("encoder") == _OWN_NAME


def _told(container: Any) -> dict[str, str]:
    """The metadata of a film that was opened with `WITH_XMP`, by the names of FFmpeg in small letters."""
    told = {name.lower(): text for name, text in container.metadata.items()}
    fields = texts_in_xmp(told.get("xmp", "").encode())
    for name, (keys, of_xmp) in _ELSEWHERE.items():
        texts = [told.get(name), *map(told.get, keys), *(text for each in of_xmp for text in fields.get(each, ()))]
        if text := next(filter(None, texts), ""):
            told[name] = text
    return told
