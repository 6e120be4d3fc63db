"""Pixel edits that preserve a photo's metadata."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.plugins.image.coding import Picture, checked_size, load_deep_image, load_edited_image
from meshwit.plugins.image.deep import DeepImage
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    from PIL import Image as Pillow
else:
    Pillow = lazy_module("PIL.Image")


def fitted_image(image: Blob, width: int, height: int) -> Picture | DeepImage:
    """The image scaled down to fit a box. Raises ValueError."""
    checked_size(width, height, "a box")
    pixels = load_deep_image(image, scale_to=2 * max(width, height))
    pixels.thumbnail((width, height), Pillow.Resampling.LANCZOS)
    return pixels


def rotated_image(image: Blob, degrees: float, background: Color | None, *, expand: bool) -> Picture | DeepImage:
    """The result of `Image.Rotate`. Raises ValueError."""
    if not math.isfinite(degrees):
        raise ValueError(f"degrees must be a finite number, got {degrees}")
    pixels = load_deep_image(image) if expand and degrees % 90 == 0 else load_edited_image(image)
    if isinstance(pixels, DeepImage):
        return pixels.turned(int(degrees // 90))
    if background is None:
        is_cut_out = pixels.mode == "RGBA" and pixels.getchannel("A").getextrema() != (255, 255)
        background = Color(0, 0, 0, 0 if is_cut_out else 255)
    parts = (background.r, background.g, background.b, background.a)
    if background.a < 255:
        pixels = pixels.convert("RGBA")
    elif pixels.mode == "L":
        pixels = pixels.convert("RGB")
    ground = parts[: len(pixels.getbands())]
    return pixels.rotate(degrees, Pillow.Resampling.BICUBIC, expand=expand, fillcolor=ground)


def enhanced_image(image: Blob, change: Callable[[Picture], Picture], factor: float) -> Picture:
    """As `changed_image`, for a change by a factor. Raises ValueError."""
    if not (math.isfinite(factor) and 0 <= factor <= 1000):
        raise ValueError(f"factor must be from 0 to 1000, got {factor}")
    return changed_image(image, change)


def changed_image(image: Blob, change: Callable[[Picture], Picture]) -> Picture:
    """Apply a pixel edit, keeping the photo's metadata."""
    pixels = load_edited_image(image)
    metadata = pixels.info
    changed = change(pixels)
    changed.info = metadata
    return changed
