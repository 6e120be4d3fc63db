"""The `Image.Filter` filters, and contrast. All ignore invisible pixels."""

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.plugins.image.file_formats import PillowImage, check_size, load_deep_image, load_edited_image
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    from PIL import Image, ImageEnhance, ImageFilter, ImageOps, ImageStat
else:
    Image = lazy_module("PIL.Image")
    ImageFilter = lazy_module("PIL.ImageFilter")
    ImageOps = lazy_module("PIL.ImageOps")
    ImageEnhance = lazy_module("PIL.ImageEnhance")
    ImageStat = lazy_module("PIL.ImageStat")

_SEPIA = (0.393, 0.769, 0.189, 0.0, 0.349, 0.686, 0.168, 0.0, 0.272, 0.534, 0.131, 0.0)

FILTERS: dict[str, Callable[[PillowImage], PillowImage]] = {
    "Blur": lambda image: image.filter(ImageFilter.GaussianBlur(_blur_radius(image))),
    "Sharpen": lambda image: image.filter(ImageFilter.SHARPEN),
    "Contour": lambda image: image.filter(ImageFilter.CONTOUR),
    "Edges": lambda image: image.filter(ImageFilter.FIND_EDGES),
    "Emboss": lambda image: image.filter(ImageFilter.EMBOSS),
    "Detail": lambda image: image.filter(ImageFilter.DETAIL),
    "Smooth": lambda image: image.filter(ImageFilter.SMOOTH_MORE),
    "Grayscale": lambda image: image.convert("L"),
    "Sepia": lambda image: image.convert("RGB").convert("RGB", _SEPIA),
    "Invert": lambda image: ImageOps.invert(image),
    "Autocontrast": lambda image: ImageOps.autocontrast(image, cutoff=1),
    "Equalize": lambda image: ImageOps.equalize(image),
    "None": lambda image: image,
}
_OF_VISIBLE: dict[str, Callable[[PillowImage, PillowImage], PillowImage]] = {
    "autocontrast": lambda image, alpha: ImageOps.autocontrast(image, cutoff=1, mask=alpha),
    "equalize": lambda image, alpha: ImageOps.equalize(image, alpha),
}
"""Variants of the histogram filters for images with transparency."""
_BY_LOWER_NAME = {name.lower(): change for name, change in FILTERS.items()}
if TYPE_CHECKING:
    from PIL import Image as Pillow
else:
    Pillow = lazy_module("PIL.Image")


def apply_filter(image: PillowImage, name: str) -> PillowImage:
    """The image after a filter; transparent parts stay transparent. Raises ValueError, which lists the filters."""
    change = _BY_LOWER_NAME.get(name.lower())
    if change is None:
        raise ValueError(f'unknown filter "{name}": choose from {", ".join(FILTERS)}')
    if image.mode != "RGBA":
        return change(image)
    alpha = image.getchannel("A")
    of_visible = _OF_VISIBLE.get(name.lower())
    colors = _extend_edge_colors(image)
    changed = (change(colors) if of_visible is None else of_visible(colors, alpha)).convert("RGB")
    changed.putalpha(alpha)
    return changed


def with_contrast(image: PillowImage, factor: float) -> PillowImage:
    """The image with more contrast around the mean of its visible pixels."""
    enhancer = ImageEnhance.Contrast(image)
    if image.mode == "RGBA" and (alpha := image.getchannel("A")).getbbox():
        mean = round(ImageStat.Stat(image.convert("L"), alpha).mean[0])
        enhancer.degenerate = Image.new("RGBA", image.size, (mean, mean, mean))
        enhancer.degenerate.putalpha(alpha)
    return enhancer.enhance(factor)


def _extend_edge_colors(image: PillowImage) -> PillowImage:
    """Fill a cut-out's invisible pixels with neighbouring colours, so that they do not bleed into its edge."""
    around = image.convert("RGBa").filter(ImageFilter.BoxBlur(3 * _blur_radius(image))).convert("RGBA")
    return Image.composite(image, around, image.getchannel("A").point(lambda value: 255 * bool(value))).convert("RGB")


def _blur_radius(image: PillowImage) -> float:
    return max(1.0, min(image.size) / 200)


def fit_image(image: Blob, width: int, height: int) -> PillowImage | DeepImage:
    """The image scaled down to fit a box. Raises ValueError."""
    check_size(width, height, "a box")
    pixels = load_deep_image(image, scale_to=2 * max(width, height))
    pixels.thumbnail((width, height), Pillow.Resampling.LANCZOS)
    return pixels


def rotate_image(image: Blob, degrees: float, background: Color | None, *, expand: bool) -> PillowImage | DeepImage:
    """The result of `Image.Rotate`. Raises ValueError."""
    if not math.isfinite(degrees):
        raise ValueError(f"degrees must be a finite number, got {degrees}")
    pixels = load_deep_image(image) if expand and degrees % 90 == 0 else load_edited_image(image)
    if isinstance(pixels, DeepImage):
        return pixels.rotate_quarters(int(degrees // 90))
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


def enhance_image(image: Blob, change: Callable[[PillowImage], PillowImage], factor: float) -> PillowImage:
    """As `edit_image`, for a change by a factor. Raises ValueError."""
    if not (math.isfinite(factor) and 0 <= factor <= 1000):
        raise ValueError(f"factor must be from 0 to 1000, got {factor}")
    return edit_image(image, change)


def edit_image(image: Blob, change: Callable[[PillowImage], PillowImage]) -> PillowImage:
    """Apply a pixel edit, keeping the photo's metadata."""
    pixels = load_edited_image(image)
    metadata = pixels.info
    changed = change(pixels)
    changed.info = metadata
    return changed
