"""Merge the metadata of combined images, and report lost credits."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.metadata.exif import (
    common_info,
    credits_in_exif,
    has_only_dpi,
    printed_dots,
    with_credit,
    with_dpi,
)
from meshwit.plugins.image.metadata.keywords import credits_in_xmp, generated_in_xmp, strings_in_xmp, terms_in_xmp

if TYPE_CHECKING:
    from meshwit.plugins.image.file_formats import PillowImage

type ImageInfo = Mapping[Any, Any]
"""`exif` and `xmp`, as returned by `preserved_info`."""
_PLAIN_COLORS_MAX: Final = 4096
_NAMED_MAX: Final = 4
_FRAMED_PART: Final = 0.1


def credit_of(info: ImageInfo) -> str:
    """An image's copyright, else its author, credit line or source; empty if it has none."""
    return "".join(_credits(info)[:1])


def _credits(info: ImageInfo) -> list[str]:
    fields = strings_in_xmp(info.get("xmp", b""))
    return [*filter(None, _credits_by_kind(info).values()), *fields.get("Credit", ()), *fields.get("Source", ())]


def _credits_by_kind(info: ImageInfo) -> dict[str, str]:
    """`Copyright` and `Author`, which may be empty; XMP takes precedence over EXIF."""
    of_xmp, of_exif = credits_in_xmp(info.get("xmp", b"")), credits_in_exif(info.get("exif", b""))
    return {kind: " ".join((of_xmp[kind] or text).split()) for kind, text in of_exif.items()}


def _notices(info: ImageInfo) -> dict[str, list[str]]:
    """Notices that a publisher may have to reproduce, by kind."""
    xmp = info.get("xmp", b"")
    return {"credit": _credits(info), "terms": terms_in_xmp(xmp), "mark of generated content": generated_in_xmp(xmp)}


def has_credit(info: ImageInfo) -> bool:
    """True if an image has a copyright, author or terms of use, or is marked as generated."""
    return any(_notices(info).values())


def _printed_dots(info: ImageInfo) -> float:
    """Dots per inch; 0 if unset or a screen default."""
    return (printed_dots(info.get("exif", b"")) or (0, 0))[0]


def _is_photo(info: ImageInfo) -> bool:
    """False for a template or a strip, which has no more than the date of its export and its resolution."""
    return not has_only_dpi(info.get("exif", b"")) or bool(credit_of(info))


def joined_info(parts: Sequence[ImageInfo]) -> dict[Any, bytes]:
    """The metadata common to all photos among the parts. Warns about lost credits."""
    photos = [each for each in parts if _is_photo(each)] or [each for each in parts if each] or [{}]
    info, credits = common_info(photos), [*map(_credits_by_kind, photos)]
    for kind, kept in _credits_by_kind(info).items():  # one photo has it in EXIF, another in XMP
        if not kept and credits[0][kind] and all(each[kind] == credits[0][kind] for each in credits):
            info["exif"] = with_credit(info.get("exif", b""), kind, credits[0][kind])
    warn_lost_credit(parts, info, "its images differ in that")
    if not _printed_dots(info) and any(map(_printed_dots, parts)):
        warn(
            "metadata-lost",
            "the result has no dpi, since its images differ in them: `Image.WithDpi` sets its size in print",
        )
    return info


def overlaid_info(ground: PillowImage, front: PillowImage, front_area: float) -> dict[Any, Any]:
    """The background's metadata, unless it is just a plain frame for the overlay. Warns about lost credits."""
    is_large = front_area >= _FRAMED_PART * ground.width * ground.height
    is_frame = is_large and not _is_photo(ground.info) and bool(front.info) and _is_plain(ground)
    info = front.info if is_frame else ground.info
    if is_frame and (dots := _printed_dots(ground.info)):
        info = {**info, "exif": with_dpi(info.get("exif", b""), dots)}
    if _printed_dots(front.info) and not _printed_dots(info) and not _is_photo(info) and _is_plain(ground):
        warn(
            "metadata-lost",
            "the result has no dpi, since the image below has none: `Image.WithDpi` sets its size in print",
        )
    warn_lost_credit([front.info], info, "it has the metadata of the image below")
    return info


def warn_lost_credit(parts: Sequence[ImageInfo], result: ImageInfo, why: str) -> None:
    """Warn about credits, terms of use and marks that the parts have and the result lacks."""
    given = [*map(_notices, parts)]
    for what, kept in _notices(result).items():
        if lost := [*dict.fromkeys(f'"{text[:80]}"' for part in given for text in part[what] if text not in kept)]:
            named = ", ".join(lost[:_NAMED_MAX] + ["…"] * (len(lost) > _NAMED_MAX))
            warn("metadata-lost", f"the metadata of the result lacks the {what} {named}: {why}")


def _is_plain(ground: PillowImage) -> bool:
    """True if more than half of the pixels have one colour."""
    return any(2 * count > ground.width * ground.height for count, _ in ground.getcolors(_PLAIN_COLORS_MAX) or ())
