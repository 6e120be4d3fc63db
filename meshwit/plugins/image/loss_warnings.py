"""Warnings about what an image loses when edited. They omit the file name, since a whole folder gets the same ones."""

from typing import TYPE_CHECKING

from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.colour_profiles import print_space_of
from meshwit.plugins.image.high_bit_depth import has_deep_colors, has_further_channels
from meshwit.plugins.image.metadata.keywords import dropped_fields, has_unapplied_edits

if TYPE_CHECKING:
    from PIL import Image


def warn_lost_depth(image: Image.Image) -> None:
    """Warn if the image has more than 8 bits per channel."""
    if has_deep_colors(image) or image.mode.startswith("I;16"):
        warn("quality-lost", "an image of 16 bits per channel keeps 8 of them")


def warn_lost_colors(image: Image.Image) -> None:
    """Warn if the image uses print colours, linear light or an intentionally wider gamut than sRGB."""
    if image.mode == "CMYK" or image.info.get("was_cmyk"):
        warn("colors-converted", "an image in CMYK is converted to sRGB")
    elif image.format == "EXR":
        warn("colors-converted", "an OpenEXR image is converted to 8-bit sRGB, which lacks light above white")
    elif name := print_space_of(image):
        warn("colors-converted", f"an image in {name} is converted to sRGB, which lacks its strongest colours")


def warn_lost_fields(image: Image.Image, kept: str = "") -> None:
    """Warn about user-entered metadata that is dropped."""
    if has_unapplied_edits(image):
        warn(
            "metadata-lost",
            "an image has edits from Lightroom or Camera Raw, which are neither applied nor kept: export it there",
        )
    names = [name for name in dropped_fields(image) if name != kept]
    if has_further_channels(image):
        names.append("further channels")
    if names:
        warn("metadata-lost", f"a changed image lacks this metadata of its original: {', '.join(names)}")
