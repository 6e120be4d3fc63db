"""Video metadata preserved when rewriting: date, location, title, keywords and credits."""

import re
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.metadata.exif import new_exif
from meshwit.plugins.image.metadata.keywords import strings_in_xmp

_APPLE: Final = "com.apple.quicktime."
_PRESERVED: Final = {
    "creation_time": (("creation_time",), ()),
    "date": ((f"{_APPLE}creationdate", "date"), ("DateTimeOriginal", "DateCreated")),
    "location": ((f"{_APPLE}location.iso6709", "location"), ("place",)),
    "title": (("title", f"{_APPLE}title"), ("title",)),
    "artist": (("artist", f"{_APPLE}artist", f"{_APPLE}author", "author"), ("creator",)),
    "copyright": (("copyright", f"{_APPLE}copyright"), ("rights",)),
    "comment": (("comment",), ()),
    "description": (("description", f"{_APPLE}description"), ("description",)),
    "keywords": (("keywords", f"{_APPLE}keywords"), ("subject",)),
}
"""Maps each output tag to its source tags and then its XMP fields. The first match wins."""
_PASSING: Final = {
    "timecode": ("timecode",),
    "camera": ("make", "model", f"{_APPLE}make", f"{_APPLE}model", "com.android.model"),
    "rating": ("Rating", f"{_APPLE}rating.user"),
    "label": ("Label",),
    "terms of use": ("UsageTerms", "Instructions"),
}
WITH_XMP: Final = {"export_xmp": "1"}
"""The FFmpeg option that exposes the XMP of an MP4 or QuickTime file."""
_OWN_NAME: Final = "meshwit"
_DEGREES: Final = re.compile(r"([+-]\d\d?(?:\.\d+)?)([+-]\d{1,3}(?:\.\d+)?)(?![\d.])")
"""An ISO 6709 location, as phones write it."""
_COORDINATE: Final = re.compile(r"(\d{1,3}),(\d\d?(?:\.\d+)?)(?:,(\d\d?(?:\.\d+)?))?([NSEW])")
"""Degrees, minutes and perhaps seconds, as XMP has them."""
_AVCHD: Final = re.compile(rb"\x0c\x9a\x66MDPM.(?:[\0-\x17].{4})*\x18.(..)(.)\x19(.)(.)(.)(.)", re.DOTALL)
"""The end of the UUID, and fields of five bytes, of which two have the date in decimal digits."""
_HEAD_BYTES: Final = 1 << 20


class VideoMetadata:
    """Metadata of a video opened with `WITH_XMP`.

    Attributes:
        is_made_here: it has the marker that `preserved_tags` adds.
        started_at: the recording time written by the camera; None if missing.
        is_in_utc: that time is UTC rather than local, or comes from a camera without a time zone.
    """

    def __init__(self, container: Any) -> None:
        # Drop the escaped bytes of other encodings than UTF-8: neither EXIF nor a message can hold them.
        all_tags = {name.lower(): text.encode(errors="ignore").decode() for name, text in container.metadata.items()}
        fields = strings_in_xmp(all_tags.get("xmp", "").encode())
        fields |= {name: [", ".join(fields.get(name, ()))] for name in ("subject", "creator")}
        fields["place"] = [_place_in(fields)]
        self._texts: dict[str, str] = {}
        for name, (keys, of_xmp) in _PRESERVED.items():
            texts = [*map(all_tags.get, keys), *(text for each in of_xmp for text in fields.get(each, ()))]
            if text := next(filter(None, texts), ""):
                self._texts[name] = text
        if "date" not in self._texts and container.format.name == "mpegts" and (date := _avchd_date(container.name)):
            self._texts["date"] = date
        local = _parse_datetime(self._texts.get("date", ""))
        self.is_made_here = all_tags.get("encoder") == _OWN_NAME
        self.started_at = local or _parse_datetime(self._texts.get("creation_time", ""))
        self.is_in_utc = self.started_at is not None and local is None
        self._zone = None if local is None else datetime.fromisoformat(self._texts["date"]).tzinfo
        self._passing = _dropped_parts(container, {*all_tags, *fields})

    def warn_losses(self) -> None:
        """Warn about what a new video loses. Omits the file name, so that a whole folder gets one warning."""
        if self._passing:
            warn("metadata-lost", f"a changed video lacks this metadata of its original: {', '.join(self._passing)}")

    def warn_utc(self) -> None:
        """Warn that `started_at` may not be local time."""
        if self.is_in_utc:
            warn(
                "date-assumed",
                "a video records its time in UTC, or by a camera without time zones: photos may differ by hours",
            )

    def preserved_tags(self) -> dict[str, str]:
        """The metadata for a new video, with meshwit's marker unless empty."""
        return self._texts and {**self._texts, "encoding_tool": _OWN_NAME}

    def frame_exif(self, seconds: float) -> bytes:
        """The EXIF of the frame that is shown after `seconds`: date, place and author; may be empty."""
        taken = self.started_at and self.started_at.replace(tzinfo=self._zone) + timedelta(seconds=seconds)
        degrees = _DEGREES.match(self._texts.get("location", ""))
        place = (float(degrees[1]), float(degrees[2])) if degrees else None
        return new_exif(taken, self._texts.get("artist", ""), self._texts.get("copyright", ""), place)


def _dropped_parts(container: Any, names: set[str]) -> list[str]:
    """The parts of a video that a new one drops; `names` lists its tags and XMP fields."""
    names = names | {name.lower() for stream in container.streams for name in stream.metadata}
    parts = [part for part, keys in _PASSING.items() if not names.isdisjoint(keys)]
    if container.streams.subtitles:
        parts.append("subtitles")
    if container.chapters():
        parts.append("chapters")
    return parts


def _place_in(fields: dict[str, list[str]]) -> str:
    """The position from XMP fields, in ISO 6709; empty if missing."""
    degrees = [
        (int(found[1]) + float(found[2]) / 60 + float(found[3] or 0) / 3600) * (-1 if found[4] in "SW" else 1)
        for name in ("GPSLatitude", "GPSLongitude")
        if (found := _COORDINATE.fullmatch("".join(fields.get(name, ()))))
    ]
    return "{:+09.5f}{:+010.5f}/".format(*degrees) if len(degrees) == 2 else ""


def _avchd_date(path: str) -> str:
    """The timestamp that a camcorder writes before each frame; empty if missing."""
    with open(path, "rb") as file:
        found = _AVCHD.search(file.read(_HEAD_BYTES).replace(b"\0\0\3", b"\0\0"))  # H.264 inserts a 3 after two zeros
    if found is None:
        return ""
    year, month, day, *clock = (each.hex() for each in found.groups())
    return date if _parse_datetime(date := f"{year}-{month}-{day}T{':'.join(clock)}") else ""


def _parse_datetime(text: str) -> datetime | None:
    """Parse a wall-clock time; None for a bare year or date."""
    with suppress(ValueError):
        return datetime.fromisoformat(text).replace(tzinfo=None) if ":" in text else None
    return None
