"""Reads TIFF files in CMYK with an alpha channel, for which Pillow has no mode.

Pillow still does the decoding. Given another directory of tags, it sees the samples as one wide grey image. The
converted pixels are then appended to a copy of the file, which thus keeps its orientation and metadata.
"""

import io
import struct
from collections.abc import Mapping, Sequence
from typing import Any, BinaryIO, Final

import numpy as np
from numpy.typing import NDArray
from PIL import Image, TiffImagePlugin

from meshwit.plugins.image.colour_profiles import to_srgb

_WIDTH, _HEIGHT, _BITS, _COMPRESSION, _PHOTOMETRIC = 256, 257, 258, 259, 262
_STRIPS, _SAMPLES, _STRIP_ROWS, _STRIP_BYTES, _PLANES, _PREDICTOR = 273, 277, 278, 279, 284, 317
_TILE_WIDTH, _TILE_HEIGHT, _TILES, _TILE_BYTES, _EXTRA, _SAMPLE_FORMAT, _PROFILE = 322, 323, 324, 325, 338, 339, 34675
_GREY, _RGB, _CMYK = 1, 2, 5
_UNSPECIFIED, _PREMULTIPLIED, _STRAIGHT = 0, 1, 2
_LOSSLESS: Final = (1, 5, 8, 32773, 32946, 34925, 50000)
"""Compressions that treat the samples as plain bytes."""
_SAMPLES_MAX: Final = 8
_ORDERS: Final = {b"II*\0": "<", b"MM\0*": ">"}
_LONG, _ENTRY_BYTES = 4, 12


def open_cmyk_alpha(file: BinaryIO, pixels_max: int) -> Image.Image | None:
    """The image in sRGB, marked with `was_cmyk` in its `info`; None for another kind of file. Raises as Pillow."""
    file.seek(0)
    if (head := file.read(8))[:4] not in _ORDERS or len(head) < 8:
        return None
    tags = TiffImagePlugin.ImageFileDirectory_v2(head)
    file.seek(tags.next)
    tags.load(file)
    if not _is_supported(tags):
        return None
    if tags[_WIDTH] * tags[_HEIGHT] > pixels_max:
        raise Image.DecompressionBombError
    file.seek(0)
    data = file.read()
    pixels = _to_rgba(_read_samples(data, tags), tags)
    height, width, count = pixels.shape
    changes = {tag: list[int]() for tag in (_TILE_WIDTH, _TILE_HEIGHT, _TILES, _TILE_BYTES, _PROFILE)} | {
        _WIDTH: [width],
        _BITS: [8] * count,
        _COMPRESSION: [1],
        _PHOTOMETRIC: [_RGB],
        _SAMPLES: [count],
        _EXTRA: [_STRAIGHT] * (count - 3),
        _STRIPS: [len(data)],
        _STRIP_ROWS: [height],
        _STRIP_BYTES: [pixels.size],
    }
    image = _open_with_tags(data + pixels.tobytes(), changes)
    image.info["was_cmyk"] = True
    return image


def _is_supported(tags: Mapping[int, Any]) -> bool:
    return (
        tags.get(_PHOTOMETRIC) == _CMYK
        and 4 < tags.get(_SAMPLES, 1) == 4 + len(tags.get(_EXTRA, ())) <= _SAMPLES_MAX
        and set(tags.get(_BITS, ())) in ({8}, {16})
        and set(tags.get(_SAMPLE_FORMAT, (1,))) == {1}
        and tags.get(_COMPRESSION, 1) in _LOSSLESS
    )


def _read_samples(data: bytes, tags: Mapping[int, Any]) -> NDArray[Any]:
    """The four inks and the first extra channel, with the shape (h, w, 5)."""
    planes = tags[_SAMPLES] if tags.get(_PLANES) == 2 else 1
    step, is_tiled = tags[_SAMPLES] // planes, _TILES in tags
    grey = {_WIDTH: [tags[_WIDTH] * step], _BITS: tags[_BITS][:1], _PHOTOMETRIC: [_GREY], _SAMPLES: [1], _EXTRA: []}
    if is_tiled:
        grey[_TILE_WIDTH] = [tags[_TILE_WIDTH] * step]
    found = []
    for plane in range(min(planes, 5)):
        for tag in (_TILES, _TILE_BYTES) if is_tiled else (_STRIPS, _STRIP_BYTES):
            count = len(tags[tag]) // planes
            grey[tag] = tags[tag][plane * count :][:count]
        with _open_with_tags(data, grey, is_bare=True) as image:
            found.append(np.asarray(image).reshape(tags[_HEIGHT], tags[_WIDTH], step))
    samples = np.dstack(found)[..., :5]
    if tags.get(_PREDICTOR) == 2:  # each pixel is stored as its difference to the previous one in its tile
        width = tags[_TILE_WIDTH] if is_tiled else tags[_WIDTH]
        for left in range(0, tags[_WIDTH], width):
            samples[:, left : left + width] = samples[:, left : left + width].cumsum(axis=1, dtype=samples.dtype)
    return samples


def _to_rgba(samples: NDArray[Any], tags: Mapping[int, Any]) -> NDArray[np.uint8]:
    """Without alpha if the extra channel is a saved selection."""
    full, inks, alpha = np.iinfo(samples.dtype).max, samples[..., :4], samples[..., 4:]
    scale = np.float32(255) / (alpha.clip(min=1) if tags[_EXTRA][0] == _PREMULTIPLIED else full)
    inks = (inks * scale).round().clip(max=255).astype(np.uint8)
    cmyk = Image.frombytes("CMYK", (inks.shape[1], inks.shape[0]), inks.tobytes())
    colours = np.asarray(to_srgb(cmyk, tags.get(_PROFILE)).convert("RGB"))
    return colours if tags[_EXTRA][0] == _UNSPECIFIED else np.dstack([colours, (alpha // (full // 255)).astype("u1")])


def _open_with_tags(data: bytes, changes: Mapping[int, Sequence[int]], *, is_bare: bool = False) -> Image.Image:
    """Open a TIFF as if it were interleaved, had no predictor, and had these tags; an empty value removes a tag.

    Args:
        is_bare: also remove the metadata, since Pillow would apply the orientation.
    """
    order = _ORDERS[data[:4]]
    (start,) = struct.unpack_from(f"{order}I", data, 4)
    end = start + 2 + _ENTRY_BYTES * struct.unpack_from(f"{order}H", data, start)[0]
    changes = {_PLANES: [], _PREDICTOR: [], _SAMPLE_FORMAT: [], **changes}
    entries = {}
    for at in range(start + 2, end, _ENTRY_BYTES):
        (tag,) = struct.unpack_from(f"{order}H", data, at)
        if tag not in changes and (not is_bare or tag in (_HEIGHT, _COMPRESSION, _STRIP_ROWS, _TILE_HEIGHT)):
            entries[tag] = data[at : at + _ENTRY_BYTES]
    file = io.BytesIO()
    file.write(data)
    for tag, values in changes.items():
        if values:
            entries[tag] = struct.pack(
                f"{order}HHII", tag, _LONG, len(values), file.tell() if values[1:] else values[0]
            )
            file.write(struct.pack(f"{order}{len(values)}I", *values))
    directory = file.tell()
    file.writelines([struct.pack(f"{order}H", len(entries)), *map(entries.__getitem__, sorted(entries))])
    file.write(data[end : end + 4])  # the next page
    file.seek(4)
    file.write(struct.pack(f"{order}I", directory))
    return Image.open(file, formats=["TIFF"])
