"""The media type of a file, by its name. It is the same on every device."""

from pathlib import Path

from meshwit.blob import SUFFIXES, builtin_media_types

DEFAULT_MEDIA_TYPE = "application/octet-stream"
_TYPES = {".wit": "text/plain", ".m2ts": "video/mp2t", ".m4v": "video/mp4", ".3gp": "video/3gpp"}
_TYPES |= {suffix: media_type for media_type, suffix in SUFFIXES.items()}
_PACKED = {"gzip": "application/gzip", "bzip2": "application/x-bzip2", "xz": "application/x-xz"}


def media_type_of(name: str) -> str:
    """The media type for a file name; `application/octet-stream` if unknown."""
    found = _TYPES.get(Path(name).suffix.lower())
    if found is not None:
        return found
    guessed, packed = builtin_media_types().guess_type(name.lower(), strict=False)
    return _PACKED.get(packed, DEFAULT_MEDIA_TYPE) if packed else guessed or DEFAULT_MEDIA_TYPE
