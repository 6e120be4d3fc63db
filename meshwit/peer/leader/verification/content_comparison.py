"""Compares two files: images by their pixels, archives by their members, and text by its numbers. Adapter.

The member's file determines the format, so a lender chooses no decoder.
"""

import importlib
import io
import itertools
import math
import operator
import random
import re
import zipfile
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from meshwit.extras import install_command
from meshwit.lazy import lazy_module
from meshwit.peer.leader.verification.loans import IncomparableError

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

CONTENT_BYTES_MAX: Final = 1 << 30
TEXT_BYTES_MAX: Final = 8 << 20
"""Larger files must be identical."""
TEXT_TOLERANCE: Final = 1e-6
PIXEL_TOLERANCE: Final = 0.01
"""The pixels of two images may differ on average by this fraction of the full range."""
BLOCK_TOLERANCE: Final = 0.03
"""The mean colour of any block may differ by this much. Sampling noise cancels out there, but a local change does
not."""
BLOCK_PIXELS: Final = 8
VIDEO_SIZE_TOLERANCE: Final = 0.05
VIDEO_SHRINK: Final = 4
VIDEO_PIXEL_TOLERANCE: Final = 0.03
"""Encoders make other choices with another number of threads. That changes a frame's noise, which shrinking removes,
but hardly the file's size, which a lower quality would."""
VIDEO_PIXELS_MAX: Final = 1 << 27
VIDEO_PLACES: Final = 3
"""A video with more pixels is compared at this many random places, because decoding holds up the leader."""
_DECIMAL: Final = re.compile(rb"((?<![\d.])[-+]?\d{1,40}\.\d{1,40}(?:[eE][-+]?\d{1,3})?)")
_IMAGE: Final = re.compile(rb"\x89PNG|\xff\xd8\xff|II\*\0|MM\0\*|RIFF....WEBP|BM....\0\0\0\0", re.DOTALL)
_VIDEO: Final = re.compile(rb"....ftyp|\x1a\x45\xdf\xa3|RIFF....AVI ", re.DOTALL)
_EXR: Final = b"v/1\x01"
_GZIP: Final = b"\x1f\x8b"
_ZIP: Final = b"PK\x03\x04"


def contents_agree(own: bytes, other: bytes) -> bool:
    """True if two files are equal within the tolerances. Raises IncomparableError."""
    if own == other:
        return True
    try:
        if own.startswith(_ZIP):
            return _archives_agree(own, other)
        if own.startswith(_GZIP):
            return own[:4] + own[8:] == other[:4] + other[8:]  # without the time
        if own.startswith(_EXR):
            return _layers_agree(own, other)
        if _IMAGE.match(own):
            return _images_agree(own, other)
        if _VIDEO.match(own):
            return _videos_agree(own, other)
    except ImportError as missing:
        raise IncomparableError(f"images and videos need {missing.name}: {install_command('media')}") from None
    except IncomparableError:
        raise
    except Exception:  # decoders raise anything for a damaged file
        return False
    return max(len(own), len(other)) <= TEXT_BYTES_MAX and _numbers_agree(_DECIMAL.split(own), _DECIMAL.split(other))


def is_plausible_size(own: int, other: int) -> bool:
    """False if the other file is too large to have the same content, or to be read."""
    return max(own, other) <= min(CONTENT_BYTES_MAX, 4 * own + (1 << 20))


def _numbers_agree(own: list[bytes], other: list[bytes]) -> bool:
    return own[::2] == other[::2] and all(
        math.isclose(float(one), float(two), rel_tol=TEXT_TOLERANCE, abs_tol=1e-12)
        for one, two in zip(own[1::2], other[1::2], strict=True)
    )


def _archives_agree(own: bytes, other: bytes) -> bool:
    with zipfile.ZipFile(io.BytesIO(own)) as ours, zipfile.ZipFile(io.BytesIO(other)) as theirs:
        return ours.namelist() == theirs.namelist() and all(
            one.compress_type == two.compress_type
            and is_plausible_size(one.file_size, two.file_size)
            and contents_agree(ours.read(one), theirs.open(two).read(two.file_size))
            for one, two in zip(ours.infolist(), theirs.infolist(), strict=True)
        )


def _images_agree(own: bytes, other: bytes) -> bool:
    pillow = importlib.import_module("PIL.Image")
    with pillow.open(io.BytesIO(own)) as ours, pillow.open(io.BytesIO(other), formats=[ours.format]) as theirs:
        if (pages := getattr(ours, "n_frames", 1)) != getattr(theirs, "n_frames", 1):
            return False
        for page in range(pages):
            ours.seek(page)
            theirs.seek(page)
            if (ours.size, ours.mode) != (theirs.size, theirs.mode):
                return False
            if not _pixels_agree(*(each.convert("RGBA") if each.mode in "1P" else each for each in (ours, theirs))):
                return False
    return True


def _layers_agree(own: bytes, other: bytes) -> bool:
    exr = importlib.import_module("OpenEXR")

    def layout(data: bytes) -> list[object]:
        with exr.File(io.BytesIO(data), header_only=True) as file:
            return [
                (np.asarray(header["dataWindow"]).tolist(), [each.name for each in header["channels"]], header["type"])
                for header in (part.header for part in file.parts)
            ]

    def channels(data: bytes) -> list[Any]:
        with exr.File(io.BytesIO(data), separate_channels=True) as file:
            return [each.pixels for part in file.parts for each in part.channels.values()]

    return layout(own) == layout(other) and all(
        _pixels_agree(*pair) for pair in zip(channels(own), channels(other), strict=True)
    )


def _videos_agree(own: bytes, other: bytes) -> bool:
    if abs(len(own) - len(other)) > VIDEO_SIZE_TOLERANCE * len(own) + 1024:
        return False
    av = importlib.import_module("av")
    with av.open(io.BytesIO(own)) as ours:
        decoders = ",".join(stream.codec_context.name for stream in ours.streams if stream.codec_context)
        demuxer, options = ours.format.name.partition(",")[0], {"codec_whitelist": decoders}
        with av.open(io.BytesIO(other), format=demuxer, options=options) as theirs:
            if (layout := _video_layout(ours)) != _video_layout(theirs):
                return False
            return all(
                _frames_agree(ours, theirs, stream.index, layout[stream.index][1]) for stream in ours.streams.video
            )


def _video_layout(container: Any) -> list[tuple[object, list[Any]]]:
    """Each stream's format, with the times of its frames, or for sound and subtitles with its packets."""
    packets: list[list[Any]] = [[] for _ in container.streams]
    for packet in filter(operator.attrgetter("size"), container.demux()):
        packets[packet.stream.index].append(
            packet.pts if packet.stream.type == "video" else (packet.pts, bytes(packet))
        )
    fields = "name", "width", "height", "pix_fmt", "sample_aspect_ratio", "sample_rate"
    return [
        (
            [stream.type, stream.time_base, *(getattr(stream.codec_context, name, None) for name in fields)],
            sorted(found, key=lambda time: time or 0) if stream.type == "video" else found,
        )
        for stream, found in zip(container.streams, packets, strict=True)
    ]


def _frames_agree(own: Any, other: Any, index: int, times: list[int | None]) -> bool:
    width, height = own.streams[index].codec_context.width, own.streams[index].codec_context.height
    affordable = max(VIDEO_PLACES, VIDEO_PIXELS_MAX // max(1, width * height))
    starts, count = [times[0] or 0] if times else [], len(times)
    if count > affordable:
        starts = [time or 0 for time in random.SystemRandom().sample(times, VIDEO_PLACES)]
        count = affordable // VIDEO_PLACES

    def decode(container: Any, start: int) -> Iterator[Any]:
        container.seek(start, stream=container.streams[index])
        yield from container.decode(container.streams[index])

    def shrink(frame: Any) -> Any:
        size = {"width": max(1, width // VIDEO_SHRINK), "height": max(1, height // VIDEO_SHRINK)}
        return frame.to_ndarray(format="rgb24", interpolation="AREA", **size)

    for start in starts:
        ours, theirs = decode(own, start), decode(other, start)
        one, two = next(ours, None), next(theirs, None)
        while one and two and one.pts != two.pts:  # the files may have other key frames
            one, two = (next(ours, None), two) if one.pts < two.pts else (one, next(theirs, None))
        pairs = itertools.islice(itertools.zip_longest(ours, theirs), count - 1)
        for pair in itertools.chain([(one, two)], pairs):
            if None in pair or not _pixels_agree(*map(shrink, pair), mean_tolerance=VIDEO_PIXEL_TOLERANCE):
                return False
    return True


def _pixels_agree(own: Any, other: Any, *, mean_tolerance: float = PIXEL_TOLERANCE) -> bool:
    own, other = np.asarray(own), np.asarray(other)
    if np.array_equal(own, other):
        return True
    ours, theirs = (np.nan_to_num(each.astype(np.float32), nan=-1e30).clip(-1e30, 1e30) for each in (own, other))
    # Light has no full range, and deep integer images often use only a part of theirs.
    full = np.maximum(1, np.maximum(abs(ours), abs(theirs))) if own.dtype.kind == "f" else max(255, ours.max())
    blocks = difference = (ours - theirs) / full
    for axis in (0, 1):
        blocks = np.add.reduceat(blocks, range(0, own.shape[axis], BLOCK_PIXELS), axis) / BLOCK_PIXELS
    return bool(abs(difference).mean() <= mean_tolerance and abs(blocks).max() <= BLOCK_TOLERANCE)
