"""Encodes images as a video: H.264 in MP4 that any player opens, with one image in memory at a time.

With the same version of PyAV the same images give the same bytes: a fixed number of threads, the same arithmetic on all
processors, bit-exact colour conversion, no dates and no program names in the file. Colours are BT.709, and the file
declares that.
"""

from collections.abc import Iterable, Iterator
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.file_formats import PillowImage, check_size, flatten, stretch_note
from meshwit.plugins.image.metadata.credits import ImageInfo, has_credit, warn_lost_credit
from meshwit.plugins.video.containers import open_container

if TYPE_CHECKING:
    import av
    import numpy as np
    from av.codec import context as codec_context
    from av.video import reformatter
    from PIL import Image, ImageOps
else:
    av = lazy_module("av")
    np = lazy_module("numpy")
    codec_context = lazy_module("av.codec.context")
    reformatter = lazy_module("av.video.reformatter")
    Image = lazy_module("PIL.Image")
    ImageOps = lazy_module("PIL.ImageOps")

SIDE_MAX = 16384
THREADS = 4
"""Threads of the encoder. x264 gives other bytes for another number, so it does not depend on the device."""
EXACT = "cpu-independent=1"
"""Without it x264 chooses the fastest rate control for the processor, and processors round differently.

With AVX-512 the result even depends on earlier contents of the memory, so one process gave different bytes.
"""
MUXING = {"movflags": "+faststart", "fflags": "+bitexact", "strict": "unofficial"}  # a copied panorama stays one
_BT709, _LIMITED, _FULL = 1, 1, 2
_CREDITED_MAX = 1000
"""Maximum images checked for credits; more than a slide show has."""
_ENCODERS = ("libx264", "libopenh264", "mpeg4")
_MPEG4_QUANTISER_MAX = 31


def check_fps(fps: float) -> Fraction:
    """Frames per second as an exact fraction: 23.976 and 29.97 mean 24000/1001 and 30000/1001. Raises ValueError."""
    if not 0.01 <= fps <= 1000:  # also refuses NaN
        raise ValueError(f"fps must be from 0.01 to 1000 frames per second, got {fps}")
    ntsc = Fraction(round(fps * 1.001) * 1000, 1001)
    if fps != round(fps) and abs(fps - ntsc) < 0.002:
        return ntsc
    return Fraction(fps).limit_denominator(1000)


def encode_video(
    images: Iterable[tuple[str, PillowImage]],
    path: Path,
    fps: Fraction,
    crf: int,
    width: int | None = None,
    height: int | None = None,
) -> int:
    """Writes a video.

    Args:
        images: each image with its name for errors; transparent parts become black.
        path: of the MP4 to write.
        fps: frames per second.
        crf: 0 (best) to 51 (smallest); x264's constant rate factor.
        width: of the video; None for that of the images, or to keep the proportions.
        height: likewise.

    Returns:
        The number of frames. An odd width or height gets one more column or row, a copy of the last, since 4:2:0 video
        has even sides.

    Raises:
        ValueError: no images, images of different sizes, a number out of range, or a size that the encoder refuses.
        OSError: the disk is full.
    """
    count = 0
    credited: list[ImageInfo] = []
    first: tuple[int, int] | None = None
    with av.open(str(path), "w", format="mp4", container_options=MUXING) as container:
        stream: Any = None
        for name, image in images:
            if first is None:
                first = image.size
                size = video_size(image.size, width, height)
                stream = video_stream(container, fps, crf, size)
            if len(credited) < _CREDITED_MAX and has_credit(image.info):
                credited.append(image.info)
            if image.size != first:
                raise ValueError(
                    f"{name} has {image.width} x {image.height} pixels, the first has {first[0]} x {first[1]}: "
                    "all images of a video must have the same size, which `Image.Pad` gives them"
                )
            frame = encoder_frame(image, size)
            frame.pts, frame.time_base = count, 1 / fps
            container.mux(stream.encode(frame))
            count += 1
        if first is None:
            raise ValueError("a video without images: at least 1 is needed")
        container.mux(stream.encode(None))
    warn_lost_credit(credited, {}, "a video does not take that of its images")
    if stretch := stretch_note(first, size):
        warn("size-changed", f"each image {stretch}: `width` or `height` alone keeps the proportions")
    return count


def video_size(size: tuple[int, int], width: int | None, height: int | None) -> tuple[int, int]:
    """The size of a video of images of that size; one given side keeps the proportions. Raises ValueError."""
    if width is None and height is None:
        width, height = size
    elif width is None:
        width = max(1, round(size[0] * (height or 1) / size[1]))
    elif height is None:
        height = max(1, round(size[1] * width / size[0]))
    check_size(width, height or 0, "a video")
    if max(width, height or 0) > SIDE_MAX:
        raise ValueError(f"a video of {width} x {height} pixels: at most {SIDE_MAX} along a side are allowed")
    return width, height or 0


def video_stream(
    container: Any, fps: Fraction, crf: int, size: tuple[int, int], time_base: Fraction | None = None
) -> Any:
    """A new track of H.264 images in a container.

    Args:
        container: open for writing.
        fps: images per second.
        crf: 0 (best) to 51 (smallest).
        size: of the images, see `video_size`.
        time_base: unit of the images' times in seconds, by default the time of one image.

    Raises:
        ValueError: a `crf` out of range.
        RuntimeError: this build of PyAV has no encoder.
    """
    if not 0 <= crf <= 51:
        raise ValueError(f"crf must be from 0 (best) to 51 (smallest), got {crf}")
    encoder = next((name for name in _ENCODERS if name in av.codecs_available), None)
    if encoder is None:
        raise RuntimeError(f"this build of PyAV ({av.__version__}) has none of the encoders {', '.join(_ENCODERS)}")
    stream = container.add_stream(encoder, rate=fps)
    context = stream.codec_context
    context.width, context.height = size[0] + size[0] % 2, size[1] + size[1] % 2
    if (context.width, context.height) != size:
        warn(
            "size-changed",
            f"a video needs even dimensions: {size[0]} x {size[1]} pixels become {context.width} x {context.height}",
        )
    context.pix_fmt = "yuv420p"
    if time_base is not None:
        context.time_base = time_base
    context.thread_count = THREADS
    context.thread_type = "FRAME"  # slices, PyAV's default, make files a third larger
    context.flags |= codec_context.Flags.bitexact
    context.colorspace = context.color_primaries = context.color_trc = _BT709
    context.color_range = _LIMITED
    if encoder == "libx264":
        # 0 would be lossless, in a profile that most players refuse.
        context.options = {"crf": str(max(crf, 1)), "preset": "medium", "x264-params": EXACT}
        return stream
    warn("quality-lost", f"this build of PyAV has no libx264, so {encoder} is used: larger files of lower quality")
    quantiser = max(2, min(_MPEG4_QUANTISER_MAX, round(crf / 51 * _MPEG4_QUANTISER_MAX)))
    context.qmin = context.qmax = quantiser
    return stream


def encoder_frame(image: PillowImage, size: tuple[int, int], *, bars: bool = False) -> Any:
    """The image as a frame for the encoder, scaled to `size` or between black `bars` in it, with even sides."""
    opaque = flatten(image, 0, 0, 0).convert("RGB")
    if opaque.size != size:
        method = Image.Resampling.LANCZOS
        opaque = ImageOps.pad(opaque, size, method) if bars else opaque.resize(size, method)
    pixels = np.asarray(opaque)
    if size[0] % 2 or size[1] % 2:
        pixels = np.pad(pixels, ((0, size[1] % 2), (0, size[0] % 2), (0, 0)), mode="edge")
    kind = reformatter.Interpolation
    frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), "rgb24")
    return frame.reformat(
        format="yuv420p",
        src_colorspace=_BT709,
        dst_colorspace=_BT709,
        src_color_range=_FULL,
        dst_color_range=_LIMITED,
        interpolation=kind.BICUBIC | kind.ACCURATE_RND | kind.BITEXACT,
        threads=1,
    )


def is_encoder_frame(frame: Any, size: tuple[int, int]) -> bool:
    """True if a decoded frame already has the format that `encoder_frame` produces."""
    colors = {int(frame.colorspace), int(frame.color_primaries), int(frame.color_trc)}
    has_size = (frame.width, frame.height) == size and not (size[0] % 2 or size[1] % 2)
    return has_size and frame.format.name == "yuv420p" and colors == {_BT709} and int(frame.color_range) == _LIMITED


def join_videos(sources: list[Path], path: Path, metadata: dict[str, str]) -> None:
    """Concatenate videos without re-encoding; see `transcoding.can_join_losslessly`."""
    with av.open(str(path), "w", format="mp4", container_options=MUXING) as target:
        target.metadata.update(metadata)
        out: Any = None
        offset = 0
        for source in sources:
            with open_container(source) as film:
                stream = film.streams.video[0]
                if out is None:
                    out = target.add_stream_from_template(stream)
                end = 0
                for packet in _packets(film, stream):
                    end = max(end, packet.pts + packet.duration)
                    packet.pts += offset
                    packet.dts += offset
                    packet.stream = out
                    target.mux(packet)
                offset += end


def _packets(film: Any, stream: Any) -> Iterator[Any]:
    for packet in film.demux(stream):
        if packet.dts is not None and packet.pts is not None:
            yield packet
