"""Resize and crop images with 16 bits per channel without losing depth.

Each channel is a Pillow image in mode I;16, since Pillow has no 16-bit colour mode. Colours stay in the file's
colour space and its profile is written with them, since Pillow converts only 8-bit colours.
"""

import io
import struct
import zlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.metadata.exif import dots_per_inch, tiff_tags

if TYPE_CHECKING:
    import av
    import numpy as np
    from numpy.typing import NDArray
    from PIL import Image
else:
    av = lazy_module("av")
    np = lazy_module("numpy")
    Image = lazy_module("PIL.Image")

FORMATS = ("PNG", "TIFF")
"""Formats with 16 bits."""
_PNG_COLORS = {1: 0, 3: 2, 4: 6}
_TILE_WIDTH, _EXTRA = 322, 338
_MULTIPLIED = (1,)
"""The fourth channel is premultiplied alpha, as Photoshop writes it."""
_DOTS_MAX = 10_000_000
_PNG_UP = 2
"""The filter of a PNG's rows that writes each as its difference to the one above."""


class DeepImage:
    """An image of 16 bits per channel: grey, RGB or RGBA. Its methods are named as those of Pillow.

    Attributes:
        info: `exif`, `xmp` and `icc_profile`, if there are any, as bytes.
    """

    def __init__(self, channels: Sequence[Image.Image], info: dict[str, bytes]) -> None:
        self._channels = list(channels)
        self.info = info

    @classmethod
    def of(cls, pixels: NDArray[Any], info: dict[str, bytes]) -> DeepImage:
        """The image of an array of shape (h, w) or (h, w, channels)."""
        planes = np.atleast_3d(pixels).astype(np.uint16)
        return cls([Image.fromarray(np.ascontiguousarray(planes[..., at])) for at in range(planes.shape[2])], info)

    @property
    def size(self) -> tuple[int, int]:
        return self._channels[0].size

    @property
    def width(self) -> int:
        return self.size[0]

    @property
    def height(self) -> int:
        return self.size[1]

    def resize(self, size: tuple[int, int], resample: Image.Resampling) -> DeepImage:
        """The image in another size."""
        if len(self._channels) < 4:
            return DeepImage([channel.resize(size, resample) for channel in self._channels], self.info)
        # Weight colours by alpha, or invisible pixels would bleed into edges.
        *colors, alpha = (np.asarray(channel, np.float32) for channel in self._channels)
        *sums, seen = (
            np.asarray(Image.fromarray(plane).resize(size, resample))
            for plane in (*(color * alpha for color in colors), alpha)
        )
        visible, divisor = seen >= 1, seen.clip(min=1)
        planes = []
        for total in sums:
            color = total / divisor
            color[~visible] = 0
            planes.append(color)
        planes.append(seen)
        rounded = np.dstack(planes).round()
        return DeepImage.of(rounded.clip(0, 65535), self.info)

    def thumbnail(self, size: tuple[int, int], resample: Image.Resampling) -> None:
        """Scale the image down to fit a box; a smaller one stays as it is."""
        fitted = Image.new("1", self.size)
        fitted.thumbnail(size, Image.Resampling.NEAREST, reducing_gap=None)
        if fitted.size != self.size:
            self._channels = self.resize(fitted.size, resample)._channels

    def crop(self, box: tuple[int, int, int, int]) -> DeepImage:
        """A part of the image: left, upper, right and lower edge."""
        return DeepImage([channel.crop(box) for channel in self._channels], self.info)

    def transpose(self, turn: Image.Transpose) -> DeepImage:
        """The image turned or mirrored."""
        return DeepImage([channel.transpose(turn) for channel in self._channels], self.info)

    def rotate_quarters(self, quarters: int) -> DeepImage:
        """Rotate counterclockwise by the given number of quarter turns."""
        return DeepImage.of(np.rot90(self.pixels(), quarters % 4), self.info)

    def pixels(self) -> NDArray[np.uint16]:
        """An array of shape (h, w, channels)."""
        return np.dstack([np.asarray(channel) for channel in self._channels])

    def encoded(self, kind: str, *, fast: bool = False) -> bytes:
        """The file of the image, in one of `FORMATS`; `fast` with little compression."""
        return self._encode_png(1 if fast else 6) if kind == "PNG" else self._encode_tiff()

    def _encode_png(self, level: int) -> bytes:
        pixels = self.pixels()
        rows = np.ascontiguousarray(pixels.astype(">u2")).view(np.uint8).reshape(self.height, -1)
        differences = np.full((self.height, rows.shape[1] + 1), _PNG_UP, np.uint8)
        differences[0, 1:] = rows[0]
        differences[1:, 1:] = rows[1:] - rows[:-1]
        chunks = [(b"IHDR", struct.pack(">IIBBBBB", *self.size, 16, _PNG_COLORS[pixels.shape[2]], 0, 0, 0))]
        if "icc_profile" in self.info:
            chunks.append((b"iCCP", b"ICC profile\0\0" + zlib.compress(self.info["icc_profile"])))
        if "exif" in self.info:
            chunks.append((b"eXIf", self.info["exif"].removeprefix(b"Exif\0\0")))
            if (dots := dots_per_inch(self.info["exif"])) and max(dots) < _DOTS_MAX:
                chunks.append((b"pHYs", struct.pack(">IIB", *(round(each / 0.0254) for each in dots), 1)))
        if "xmp" in self.info:
            chunks.append((b"iTXt", b"XML:com.adobe.xmp\0\0\0\0\0" + self.info["xmp"]))
        chunks += [(b"IDAT", zlib.compress(differences.tobytes(), level)), (b"IEND", b"")]
        written = (
            struct.pack(">I", len(data)) + name + data + struct.pack(">I", zlib.crc32(name + data))
            for name, data in chunks
        )
        return b"\x89PNG\r\n\x1a\n" + b"".join(written)

    def _encode_tiff(self) -> bytes:
        pixels = self.pixels()
        count = pixels.shape[2]
        data = zlib.compress(pixels.astype("<u2").tobytes())
        tags = tiff_tags(self.info)
        tags[256], tags[257], tags[258], tags[277], tags[278] = *self.size, (16,) * count, count, self.height
        tags[259], tags[262], tags[273], tags[279] = 8, 2 if count > 1 else 1, 0, len(data)
        if count == 4:
            tags[_EXTRA] = 2  # straight alpha, not premultiplied
        if "icc_profile" in self.info:
            tags.tagtype[34675] = 7
            tags[34675] = self.info["icc_profile"]
        buffer = io.BytesIO()
        tags.save(buffer)
        return buffer.getvalue() + data


def has_deep_colors(image: Image.Image) -> bool:
    """True if an opened image has 16 bits for each of several channels, of which Pillow would read 8."""
    if image.format == "TIFF":
        tags = image.tag_v2  # type: ignore[attr-defined]
        return len(tags.get(258, ())) >= 3 and set(tags[258]) == {16} and set(tags.get(339, (1,))) == {1}
    return image.format == "PNG" and image.mode in ("RGB", "RGBA") and _png_bits(image) == 16


def has_further_channels(image: Image.Image) -> bool:
    """True for a TIFF with a saved selection, or with the infrared of a scanner: these are not read."""
    return 0 in getattr(image, "tag_v2", {}).get(_EXTRA, ())


def _png_bits(image: Image.Image) -> int:
    file: Any = image.fp  # type: ignore[attr-defined]
    place = file.tell()
    file.seek(24)
    bits = file.read(1)[0]
    file.seek(place)
    return int(bits)


def deep_grey(image: Image.Image) -> NDArray[np.uint16]:
    """The pixels of a 16-bit grey image, with 0 as black; Pillow does not invert white-is-zero TIFFs."""
    pixels = np.asarray(image)
    is_negative = image.format == "TIFF" and image.tag_v2.get(262) == 0  # type: ignore[attr-defined]
    return ~pixels if is_negative else pixels


def shallow_grey(image: Image.Image) -> Image.Image:
    """Reduce a 16-bit grey image to 8 bits, in mode L, or RGBA if one value is transparent. Pillow would clip at
    255."""
    values = np.asarray(image) if image.mode == "I" else deep_grey(image)
    if values.min() < 0 or values.max() > 65535:
        warn(
            "quality-lost",
            "an image has negative values, or more than 16 bits: beyond 0 and 65535 all are black or white",
        )
    grey = Image.fromarray((np.clip(values, 0, 65535) >> 8).astype(np.uint8))
    if "transparency" not in image.info:
        return grey
    grey.putalpha(Image.fromarray(values != image.info["transparency"]))
    return grey.convert("RGBA")


def deep_colors(image: Image.Image, data: bytes) -> NDArray[np.uint16] | None:
    """The pixels of an opened PNG or TIFF of 16 bits per channel, of shape (h, w, 3 or 4); None for a TIFF in CMYK, in
    tiles or in another rare form. `data` is the whole file."""
    if image.mode not in ("RGB", "RGBA"):
        return None  # FFmpeg would give the inks as colours and transparency
    if image.format == "TIFF" and _TILE_WIDTH in image.tag_v2:  # type: ignore[attr-defined]
        return None  # FFmpeg would mix up the tiles
    decoder: Any = av.CodecContext.create("tiff" if image.format == "TIFF" else "png", "r")
    try:
        frame = next(iter([*decoder.decode(av.Packet(data)), *decoder.decode(None)]), None)
    except av.FFmpegError:
        return None
    if frame is None or not frame.format.name.startswith(("rgb48", "rgba64", "gbrp16", "gbrap16")):
        return None
    pixels: NDArray[np.uint16] = frame.to_ndarray()
    if image.format != "TIFF" or pixels.shape[2] == 3:
        return pixels
    if image.mode == "RGB":  # the fourth channel is a saved selection
        return pixels[..., :3]
    if image.tag_v2.get(_EXTRA) == _MULTIPLIED:  # type: ignore[attr-defined]
        alpha = pixels[..., 3:].clip(min=1)
        factors = np.float32(65535) / alpha
        colors = (pixels[..., :3] * factors).round()
        pixels[..., :3] = np.minimum(colors, 65535)
    return pixels
