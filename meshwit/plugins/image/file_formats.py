"""Decodes image files to pixels, and encodes pixels as image files.

Pixels always have 8 bits per channel in mode L, RGB or RGBA, are upright (EXIF orientation applied) and in sRGB (an
embedded colour profile applied), so activities need not know file formats. The same pixels with the same `metadata`
give the same bytes. Of an animation only the first image is read.

Only formats that a library decodes by itself are read: EPS would start Ghostscript on untrusted bytes.
"""

import contextlib
import importlib
import io
import struct
import sys
import threading
import warnings
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from meshwit.blob import Blob, BlobSource
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image import high_bit_depth, loss_warnings
from meshwit.plugins.image.colour_profiles import profile_of, srgb_profile, to_srgb, unprofiled_to_srgb
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.image.jpeg_corruption import refuse_early_end, refuse_holes
from meshwit.plugins.image.metadata.exif import (
    dots_per_inch,
    for_same_pixels,
    is_camera_raw,
    orientation_of,
    preserved_info,
    tiff_tags,
)
from meshwit.plugins.image.metadata.keywords import overruled_fields
from meshwit.plugins.image.unreadable_files import describe_content

if TYPE_CHECKING:
    import numpy as np
    import PIL
    import pillow_heif
    from numpy.typing import NDArray
    from PIL import Image, PngImagePlugin

    from meshwit.plugins.image import cmyk_alpha_tiffs, openexr
else:
    cmyk_alpha_tiffs = lazy_module("meshwit.plugins.image.cmyk_alpha_tiffs")
    openexr = lazy_module("meshwit.plugins.image.openexr")
    np = lazy_module("numpy")
    PIL = lazy_module("PIL")
    pillow_heif = lazy_module("pillow_heif")
    Image = lazy_module("PIL.Image")
    PngImagePlugin = lazy_module("PIL.PngImagePlugin")

type PillowImage = "Image.Image"

READABLE = ("PNG", "JPEG", "WEBP", "TIFF", "GIF", "BMP", "PPM", "JPEG2000", "AVIF", "HEIF", "TGA")
"""By Pillow. TGA has no signature, so it is tried last."""
_HEIC_BRANDS = (b"heic", b"heix", b"heim", b"heis", b"hevc", b"hevx", b"mif1", b"msf1")
MEDIA_TYPES = {
    "PNG": "image/png",
    "JPEG": "image/jpeg",
    "WEBP": "image/webp",
    "TIFF": "image/tiff",
    "GIF": "image/gif",
    "BMP": "image/bmp",
}
"""Media types of the formats that can be written."""
_OTHER_MEDIA_TYPES = {"MPO": "image/jpeg", "HEIF": "image/heic", "EXR": "image/x-exr"}
"""An MPO is a JPEG followed by further images."""
PIXELS_MAX = 16_384**2
"""A gibibyte when decoded. Phones take 200 megapixels; without a limit a small file could fill the memory."""
_WITH_EXIF = ("PNG", "JPEG", "WEBP", "TIFF")
_FOR_PRINT = ("JPEG", "TIFF")
"""Without a profile, layout and print software assumes its own colour space; browsers assume sRGB."""
QUALITY = {"JPEG": 90, "WEBP": 90}
_FULL_COLOR_FROM = 95
_STRETCH_UNSEEN = 0.02
if TYPE_CHECKING:
    import PIL
    from PIL import Image
else:
    PIL = lazy_module("PIL")

_PLANES: Final = 284
_SWITCH: Final = threading.Lock()


def check_size(width: int, height: int, what: str = "an image") -> tuple[int, int]:
    """Validate and return an image size. Raises ValueError."""
    if width < 1 or height < 1:
        raise ValueError(f"{what} of {width} x {height} pixels: width and height must be at least 1")
    if width * height > PIXELS_MAX:
        raise ValueError(f"{what} of {width} x {height} pixels: at most {PIXELS_MAX:,} pixels are allowed")
    return width, height


def stretch_note(old: tuple[int, int], new: tuple[int, int]) -> str:
    """A warning that the aspect ratio changes visibly; empty if it does not."""
    off = abs(new[0] * old[1] - new[1] * old[0])
    is_kept = off <= max(*old, _STRETCH_UNSEEN * new[0] * old[1])
    return "" if is_kept else f"is stretched from {old[0]} x {old[1]} to {new[0]} x {new[1]} pixels"


@contextlib.contextmanager
def open_image(source: Blob | Path | BinaryIO, name: str = "") -> Iterator[PillowImage]:
    """Opens an image without decoding it; size, format and mode are known.

    Args:
        source: a blob, a path, or a file open for reading.
        name: its name in errors; by default the blob.

    Raises:
        ValueError: not an image, an unsupported format, or more than `PIXELS_MAX` pixels.
        OSError: the blob's bytes are not on this device.
    """
    shown = name or label_of(source)
    with contextlib.ExitStack() as stack:
        if isinstance(source, Path):
            file: BinaryIO = stack.enter_context(source.open("rb"))
        else:
            file = stack.enter_context(source.open()) if isinstance(source, Blob) else source
        try:
            with _map_read_errors(shown):
                image = _open_any(file, shown, stack)
        except PIL.UnidentifiedImageError:
            raise ValueError(f"{shown} is not a readable image: {describe_content(file)}") from None
        check_size(*image.size, what=shown)
        yield image


def _open_any(file: BinaryIO, shown: str, stack: contextlib.ExitStack) -> PillowImage:
    """Open an image with the reader for its format. Raises Pillow's errors."""
    head = file.read(64)
    file.seek(0)
    if head.startswith(b"v/1\x01"):
        try:
            return openexr.ExrImage(file)
        except ImportError:
            raise _MissingPackageError(
                f"{shown} is an OpenEXR image: to read it, install the package openexr, or save it as PNG"
            ) from None
    if _is_heic(head):
        _read_heic(shown)
    try:
        return open_planar(lambda: stack.enter_context(Image.open(file, formats=_readable_formats())))
    except PIL.UnidentifiedImageError:
        if (image := cmyk_alpha_tiffs.open_cmyk_alpha(file, PIXELS_MAX)) is None:
            raise
        return stack.enter_context(image)


def label_of(source: object) -> str:
    """The name of a blob or another source in messages."""
    return source.label if isinstance(source, Blob) else str(source)


def _readable_formats() -> list[str]:
    Image.init()
    return [kind for kind in READABLE if kind in Image.OPEN]  # some builds lack AVIF


def _is_heic(head: bytes) -> bool:
    return head[4:8] == b"ftyp" and head[8:12] in _HEIC_BRANDS and b"avif" not in head


def _read_heic(shown: str) -> None:
    """Let Pillow read HEIC, the format of phones. Raises ValueError if the package for it is missing."""
    try:
        pillow_heif.register_heif_opener()
    except ImportError:
        raise _MissingPackageError(
            f"{shown} is a HEIC image: to read it, install the package pillow-heif, or save it as JPEG"
        ) from None


def load_image(source: Blob | Path, scale_to: int | None = None) -> PillowImage:
    """The pixels of an image: mode L, RGB or RGBA, upright, in sRGB.

    Args:
        source: the image.
        scale_to: decode only as large as needed for this many pixels along each side; saves work for JPEG only.

    Raises:
        ValueError: as `open_image`, or the image is truncated or broken.
    """
    with open_image(source) as image:
        if image.format in _SERIES and getattr(image, "is_animated", False):
            warn("content-skipped", f"{label_of(source)} holds several images: only the first is used")
        with _map_read_errors(label_of(source)):
            if scale_to is not None:
                image.draft(None, (scale_to, scale_to))
            _decode(image)
        profile = profile_of(image)
        if image.mode == "CMYK":  # the profile defines the colours of the inks
            pixels = _to_eight_bits(to_srgb(image, profile), label_of(source))
        else:
            pixels = _to_eight_bits(image, label_of(source))
            pixels = to_srgb(pixels, profile) if profile else unprofiled_to_srgb(pixels, image)
        turn = _ORIENTATIONS.get(orientation_of(image))
        pixels = pixels.copy() if turn is None else pixels.transpose(Image.Transpose[turn])
        pixels.info = dict(preserved_info(image))
    return pixels


def load_edited_image(source: Blob) -> PillowImage:
    """Like `load_image`, for editing an image; warns about what is lost."""
    with open_image(source) as image:
        loss_warnings.warn_lost_depth(image)
        loss_warnings.warn_lost_colors(image)
        loss_warnings.warn_lost_fields(image)
    return load_image(source)


def load_placed_image(source: Blob, scale_to: int | None = None) -> PillowImage:
    """Like `load_image`, for an image placed in another; warns about lost colours."""
    with open_image(source) as image:
        loss_warnings.warn_lost_colors(image)
    return load_image(source, scale_to)


def _decode(image: Any) -> None:
    """Load the pixels of an opened image. Raises Pillow's errors, see `_map_read_errors`."""
    if image.format not in ("JPEG", "MPO"):
        image.load()
        return
    image.fp.seek(0)
    data = image.fp.read()
    refuse_holes(data)
    image.load()
    refuse_early_end(data, image)


def load_deep_image(source: Blob, scale_to: int | None = None) -> PillowImage | DeepImage:
    """Like `load_image`, but a 16-bit file keeps its depth and its colour space."""
    with open_image(source) as image:
        colors, grey = high_bit_depth.has_deep_colors(image), image.mode.startswith("I;16")
        if colors or grey:
            turn = _ORIENTATIONS.get(orientation_of(image))
            info = preserved_info(image)
            if profile := profile_of(image):
                info["icc_profile"] = profile
                if exif := info.get("exif"):
                    info["exif"] = for_same_pixels(exif, image, are_upright=True)
            if colors:
                pixels = high_bit_depth.deep_colors(image, source.read())
            else:
                with _map_read_errors(label_of(source)):
                    pixels = None if "transparency" in image.info else high_bit_depth.deep_grey(image)
                turn = _ORIENTATIONS.get(orientation_of(image))  # Pillow may have turned it
            if pixels is not None:
                loss_warnings.warn_lost_fields(image)
                found = DeepImage.of(pixels, info)
                return found if turn is None else found.transpose(Image.Transpose[turn])
            warn("quality-lost", f"{label_of(source)} is read with 8 of its 16 bits per channel")
        loss_warnings.warn_lost_colors(image)
        loss_warnings.warn_lost_fields(image)
    return load_image(source, scale_to)


_SERIES = ("GIF", "PNG", "TIFF", "WEBP")
"""Formats whose extra images are animation frames or pages; in phone formats they are previews."""


class _MissingPackageError(ValueError):
    """An image is fine, but its format cannot be read here."""


_CODING_ERRORS = (struct.error, zlib.error)


@contextlib.contextmanager
def _map_read_errors(shown: str) -> Iterator[None]:
    """Maps Pillow's errors for bad bytes to ValueError."""
    pillow: Any = importlib.import_module("PIL.Image")  # the lazy module is read-only
    if pillow.MAX_IMAGE_PIXELS is not None:  # not restored: Pillow checks it again when an image is cropped
        pillow.MAX_IMAGE_PIXELS = max(pillow.MAX_IMAGE_PIXELS, PIXELS_MAX)
    with warnings.catch_warnings():
        # Pillow warns of odd metadata, and of sizes that `check_size` refuses.
        warnings.simplefilter("ignore")
        try:
            yield
        except PIL.UnidentifiedImageError, _MissingPackageError:
            raise
        except Image.DecompressionBombError:
            raise ValueError(f"{shown} is too large: at most {PIXELS_MAX:,} pixels are allowed") from None
        except (OSError, SyntaxError, ValueError, LookupError, ArithmeticError, TypeError, *_CODING_ERRORS) as why:
            raise ValueError(f"{shown} is corrupt or truncated: {why}") from None


_ORIENTATIONS = {
    2: "FLIP_LEFT_RIGHT",
    3: "ROTATE_180",
    4: "FLIP_TOP_BOTTOM",
    5: "TRANSPOSE",
    6: "ROTATE_270",
    7: "TRANSVERSE",
    8: "ROTATE_90",
}


def _to_eight_bits(image: PillowImage, shown: str) -> PillowImage:
    mode = image.mode
    if mode == "I" or mode.startswith("I;16"):
        return high_bit_depth.shallow_grey(image)
    if mode in ("RGBA", "LA", "PA", "La", "RGBa") or "transparency" in image.info:
        return image.convert("RGBA")
    if mode in ("L", "RGB"):
        return image
    if mode == "1":
        return image.convert("L")
    if mode == "F":
        raise ValueError(f"{shown} has floating point pixels, whose range is not known: use 8 or 16 bits per channel")
    return image.convert("RGB")


def is_image_value(value: object) -> bool:
    """True if `store_image` accepts the value.

    Imports neither Pillow nor numpy: without them loaded it cannot be one.
    """
    pillow, numpy = sys.modules.get("PIL.Image"), sys.modules.get("numpy")
    return (
        isinstance(value, DeepImage)
        or (pillow is not None and isinstance(value, pillow.Image))
        or (numpy is not None and isinstance(value, numpy.ndarray))
    )


def to_image(value: Any) -> PillowImage:
    """A Pillow image, or a uint8 array of shape (h, w), (h, w, 3) or (h, w, 4), as an image in mode L, RGB or RGBA."""
    if isinstance(value, Image.Image):
        image, info = _to_eight_bits(value, f"a Pillow image of mode {value.mode}"), preserved_info(value)
        if any(info.get(name) != image.info.get(name) for name in ("exif", "xmp")):
            image = image.copy()
            image.info = dict(info)
        return image
    pixels: NDArray[Any] = value
    if pixels.dtype != np.uint8 or not (pixels.ndim == 2 or (pixels.ndim == 3 and pixels.shape[2] in (3, 4))):
        raise ValueError(
            f"an array of {pixels.dtype} and shape {pixels.shape} is not an Image: "
            "uint8 of shape (h, w), (h, w, 3) or (h, w, 4) is needed"
        )
    check_size(pixels.shape[1], pixels.shape[0])
    return Image.fromarray(np.ascontiguousarray(pixels))


def store_image(value: Any, blobs: BlobSource) -> Blob:
    """Stores pixels as a PNG, with little compression, because the next activity soon reads it again."""
    image = value if isinstance(value, DeepImage) else to_image(value)
    return blobs.put(encode_image(image, "PNG", fast=True), MEDIA_TYPES["PNG"])


def put_image_bytes(data: bytes | bytearray | memoryview, blobs: BlobSource) -> Blob:
    """Stores the bytes of an image file unchanged, under their own media type. Raises ValueError."""
    return blobs.put(data, identify(io.BytesIO(data), f"a result of {len(data)} bytes"))


def identify(source: Blob | BinaryIO, name: str = "") -> str:
    """The media type of an image, which is decoded completely as a check. Raises ValueError like `open_image`."""
    with open_image(source, name) as image, _map_read_errors(name or label_of(source)):
        kind = image.format or ""
        if is_camera_raw(image):
            warn(
                "quality-lost",
                f"{name or label_of(source)} is a RAW file: only its preview of {image.width} x {image.height} pixels "
                "is used; export it as JPEG or TIFF",
            )
        if kind == "EXR" and (layer := getattr(image, "layer", "")):
            warn(
                "content-skipped", f"of the layers of an OpenEXR image, only {layer} is used", name or label_of(source)
            )
        _decode(image)
        for what, text in overruled_fields(image):
            warn(
                "metadata-lost",
                f'{name or label_of(source)} has two {what}: that of XMP counts, not "{text[:80]}" of IPTC',
            )
    return _OTHER_MEDIA_TYPES.get(kind) or Image.MIME.get(kind, f"image/{kind.lower()}")


def encode_image(image: PillowImage | DeepImage, kind: str, quality: int | None = None, *, fast: bool = False) -> bytes:
    """Encodes pixels as an image file. Transparency becomes white if the format has none.

    Args:
        image: mode L, RGB or RGBA, with `exif` and `xmp` in its `info` if the file is to have metadata; for PNG and
            TIFF also one of 16 bits per channel.
        kind: one of `MEDIA_TYPES`.
        quality: 1 to 100, for JPEG and WEBP.
        fast: PNG with little compression.

    Raises:
        ValueError: an unknown format, a quality out of range or for a format without one, or an image too large for the
        format.
    """
    if kind not in MEDIA_TYPES:
        raise ValueError(f'unknown image format "{kind}": choose from {", ".join(MEDIA_TYPES)}')
    options: dict[str, Any] = {}
    if kind in QUALITY:
        options["quality"] = QUALITY[kind] if quality is None else quality
        if not 1 <= options["quality"] <= 100:
            raise ValueError(f"quality must be from 1 to 100, got {quality}")
        if kind == "JPEG" and options["quality"] >= _FULL_COLOR_FROM:
            options["subsampling"] = "4:4:4"
    elif quality is not None:
        raise ValueError(f"{kind} has no quality setting (got {quality}): only JPEG and WEBP do")
    if isinstance(image, DeepImage):
        return image.encoded(kind, fast=fast)
    if kind == "PNG":
        options["compress_level"] = 1 if fast else 6
    if kind in _WITH_EXIF:
        options |= _metadata_options(kind, image.info)
    if kind in _FOR_PRINT and image.mode != "L":
        options["icc_profile"] = srgb_profile()
    if kind in ("JPEG", "BMP"):
        if image.mode == "RGBA" and any(image.getchannel("A").histogram()[:240]):
            warn(
                "transparency-lost",
                f"a {kind} has no transparent pixels, so these become white: PNG and WEBP keep them",
            )
        image = flatten(image)
    if kind == "GIF" and image.mode == "RGBA" and any(image.getchannel("A").histogram()[16:240]):
        warn(
            "transparency-lost",
            "a GIF has no half-transparent pixels, so shadows and soft edges become solid: PNG and WEBP keep them",
        )
    buffer = io.BytesIO()
    try:
        image.save(buffer, kind, **options)
    except (OSError, ValueError) as reason:
        raise ValueError(f"an image of {image.width} x {image.height} pixels cannot be a {kind}: {reason}") from None
    return buffer.getvalue()


def _metadata_options(kind: str, info: dict[Any, Any]) -> dict[str, Any]:
    """The options by which Pillow writes the metadata of an image into a file."""
    options = {name: info[name] for name in ("exif", "xmp") if name in info}
    if kind == "TIFF":  # Pillow cannot write date and place into a compressed one
        options = {"tiffinfo": tiff_tags(info)} if options else {"compression": "tiff_adobe_deflate"}
    if kind == "PNG" and "xmp" in options:
        options["pnginfo"] = PngImagePlugin.PngInfo()
        options["pnginfo"].add_itxt("XML:com.adobe.xmp", options.pop("xmp").decode())
    if kind != "WEBP" and "exif" in info and (dots := dots_per_inch(info["exif"])):
        options["dpi"] = dots
    return options


def flatten(image: PillowImage, red: int = 255, green: int = 255, blue: int = 255) -> PillowImage:
    """The image without transparency, over a background colour, white by default."""
    if image.mode != "RGBA":
        return image
    ground = Image.new("RGBA", image.size, (red, green, blue, 255))
    return Image.alpha_composite(ground, image).convert("RGB")


def open_planar(opened: Callable[[], Image.Image]) -> Image.Image:
    """Open an image with the given function, reopening a planar TIFF with libtiff. Raises Pillow's errors.

    Pillow's reader garbles 16-bit planes and rejects a fourth plane, so they are delegated to libtiff.
    """
    with suppress(PIL.UnidentifiedImageError):
        image = opened()
        if getattr(image, "tag_v2", {}).get(_PLANES) != 2:
            return image
        if image.mode == "LA":  # Pillow would make all of it transparent
            raise ValueError("grey with transparency is not read per channel: save it interleaved")
    reader: Any = importlib.import_module("PIL.TiffImagePlugin")
    with _SWITCH:
        before, reader.READ_LIBTIFF = reader.READ_LIBTIFF, True
        try:
            return opened()
        finally:
            reader.READ_LIBTIFF = before
