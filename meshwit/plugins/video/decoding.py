"""Decodes video files: their format, properties, and frames by number.

Frames are numbered from 0 in the order of display. They are returned as `display` shows them.
"""

import contextlib
from collections.abc import Iterator
from datetime import datetime
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.file_formats import PillowImage, label_of
from meshwit.plugins.video.containers import open_container
from meshwit.plugins.video.display import Display, is_mirrored
from meshwit.plugins.video.metadata import VideoMetadata
from meshwit.plugins.video.splices import packets
from meshwit.plugins.video.types import VideoInfo

if TYPE_CHECKING:
    import av
else:
    av = lazy_module("av")

_PACKET_BYTES = (188, 192, 204)
"""Packet sizes of transport streams, which declare no length."""
_MEDIA_TYPES = {
    "mov": "video/mp4",
    "avi": "video/x-msvideo",
    "mpegts": "video/mp2t",
    "mpeg": "video/mpeg",
    "ogg": "video/ogg",
    "flv": "video/x-flv",
    "mxf": "video/mxf",
    "dv": "video/dv",
    "asf": "video/x-ms-wmv",
}
_INDEXED = ("mov", "matroska")
"""Indexed formats, where seeking is exact."""
_WEBM_CODECS = frozenset({"vp8", "vp9", "av1"})
_MP4_CODECS = frozenset({"h264", "hevc", "mpeg4", "mpeg2video", "mjpeg", "vp9", "av1"})
_LENGTH_OFF_S = 0.5
"""Intact files may end this much before the time in their headers."""
_HEAD, _SECTOR = 16, bytes(512)


@contextlib.contextmanager
def open_video(source: Blob | Path) -> Iterator[tuple[Any, Any]]:
    """Opens a container and its video track. Raises ValueError for bad data, also inside the `with` block."""
    path = source.path if isinstance(source, Blob) else source
    try:
        with open_container(path) as container:
            if not container.streams.video:
                raise ValueError(f"{label_of(source)} has no images: its tracks are {_tracks(container)}")
            yield container, container.streams.video[0]
    except av.FFmpegError as reason:
        why = ": it is a GIF, of which `Image.Open` reads the first image" if _is_gif(path) else ""
        why = why or f", or is broken: {reason.strerror}"
        raise ValueError(f"{label_of(source)} is not a readable video{why}") from None


def _is_gif(path: Path) -> bool:
    with contextlib.suppress(OSError), path.open("rb") as file:
        return file.read(4) == b"GIF8"
    return False


def _codec_name(stream: Any) -> str:
    """The name of a track's codec; empty if there is no decoder for it."""
    return "" if stream.codec_context is None else str(stream.codec_context.codec.canonical_name)


def _tracks(container: Any) -> str:
    return ", ".join(stream.type for stream in container.streams) or "none"


def identify(source: Blob | Path) -> str:
    """The media type of a video, whose first frame is decoded as a check. Raises ValueError."""
    with open_video(source) as (container, stream):
        first_frame(source, container, stream)
        kind = str(container.format.name).split(",", 1)[0]
        if kind == "matroska":
            codecs = {one.codec_context.name for one in container.streams.video}
            return "video/webm" if codecs <= _WEBM_CODECS else "video/x-matroska"
        return _MEDIA_TYPES.get(kind, "video/mp4")


def first_frame(source: Blob | Path, container: Any, stream: Any) -> Any:
    """The first frame of an opened video. Raises ValueError."""
    for frame in container.decode(stream):
        return frame
    raise ValueError(f"{label_of(source)} has no frame that can be decoded")


def frame_rate(container: Any, stream: Any) -> Fraction | None:
    """Frames per second. An AVI header also counts empty slots between frames; DV has no header."""
    guessed = stream.guessed_rate if container.format.name in ("avi", "dv") else None
    rate = guessed or stream.average_rate or stream.base_rate
    return Fraction(rate.numerator, rate.denominator) if rate else None


def probe(source: Blob) -> VideoInfo:
    """The properties of a video. Frames are counted, not taken from the header. Raises ValueError."""
    with open_video(source) as (container, stream):
        width, height = Display(stream).size(first_frame(source, container, stream))
        codec = str(stream.codec_context.name)
        rate, time_base = frame_rate(container, stream), stream.time_base
    times = frame_times(source)
    shown = times.shown
    fps = float(rate) if rate else 0.0
    duration = len(times) / fps if fps else 0.0
    if all(time is not None for time, _ in shown) and time_base:
        duration = float((shown[-1][0] + shown[-1][1] - shown[0][0]) * time_base)
    return VideoInfo(width, height, len(times), fps, duration, codec)


class FrameTimes(msgspec.Struct, frozen=True):
    """Frame timing read from a video's packets, without decoding.

    Attributes:
        shown: timestamp (None if missing) and duration of each frame, in display order.
        exact: the timestamps are unique presentation times, so they identify frames.
        starts: presentation and decoding timestamps of the keyframes.
    """

    shown: list[tuple[Any, int]]
    exact: bool
    starts: list[tuple[int, int]]

    def __len__(self) -> int:
        return len(self.shown)

    def are_even(self, wanted: range) -> bool:
        """True if a constant frame rate approximates these frames' timing."""
        if not self.exact or len(wanted) < 3:
            return True
        first = self.shown[wanted[0]][0]
        step = (self.shown[wanted[-1]][0] - first) / (len(wanted) - 1)
        return all(abs(self.shown[each][0] - first - at * step) <= 3 * step for at, each in enumerate(wanted))

    def start_before(self, time: int) -> int | None:
        """The decoding time to seek to for the frame at `time`; None to decode from the beginning.

        Frames displayed before a keyframe but stored after it depend on earlier frames, and would be corrupt or
        missing. The chosen keyframe is therefore displayed no later than the frame.
        """
        before = [start for start in self.starts[1:] if start[0] <= time] if self.exact else []
        return max(before)[1] if before else None


def _is_blank(packet: Any) -> bool:
    """True for an all-zero frame, as left by an interrupted copy."""
    data = memoryview(packet)
    return len(data) >= _HEAD and not any(data[:_HEAD]) and not bytes(data).strip(b"\0")


def _has_hole(packet: Any, codec: str) -> bool:
    """True for a frame with zeros that no encoder writes, other than the trailing padding of some cameras."""
    if codec not in ("h264", "hevc"):
        return _is_blank(packet)
    data = bytes(packet)
    return not any(data[:4]) or _SECTOR in data.rstrip(b"\0")


def frame_times(source: Blob) -> FrameTimes:
    """Read all frame times, warning about a partly copied file. Raises ValueError if there are no frames."""
    shown: list[tuple[Any, int]] = []
    starts: list[tuple[int, int]] = []
    with open_video(source) as (container, stream):
        kind = str(container.format.name)
        end, blank = 0.0, 0
        is_coded = _codec_name(stream) in _MP4_CODECS  # plain pixels may well be zeros
        for packet in packets(container):
            end = max(end, ((packet.pts or packet.dts or 0) + (packet.duration or 0)) * float(packet.time_base or 0))
            if packet.size and packet.stream_index == stream.index and not packet.is_discard:
                shown.append((packet.pts, packet.duration or 0))
                if is_coded and _is_blank(packet):
                    blank += 1
                if packet.is_keyframe and packet.pts is not None and packet.dts is not None:
                    starts.append((packet.pts, packet.dts))
        declared_s = (
            float(stream.frames * stream.time_base) if kind == "avi" else (container.duration or 0) / av.time_base
        )
    if shown and declared_s - end > _LENGTH_OFF_S + end / len(shown):
        warn("input-damaged", f"{label_of(source)} is truncated: it ends after {end:.1f} of its {declared_s:.1f} s")
    elif kind == "mpegts" and all(source.size % size for size in _PACKET_BYTES):
        warn("input-damaged", f"{label_of(source)} is truncated: it ends within a packet, after {len(shown):,} frames")
    if blank:
        warn("input-damaged", f"{label_of(source)} is damaged: {blank:,} of its {len(shown):,} frames hold only zeros")
    if not shown:
        raise ValueError(f"{label_of(source)} has no frames")
    stamps = {time for time, _ in shown}
    exact = None not in stamps and len(stamps) == len(shown) and kind != "avi"  # AVI has only decoding timestamps
    if None not in stamps:
        shown.sort()
    return FrameTimes(shown, exact, starts if kind.startswith(_INDEXED) else [])


def frames(source: Blob, wanted: range, times: FrameTimes | None = None) -> Iterator[PillowImage]:
    """The frames with these numbers (ascending), each decoded on demand.

    Args:
        source: the video.
        wanted: numbers from 0.
        times: `frame_times`, if known already.

    Raises:
        ValueError: a number beyond the last, or a frame that cannot be decoded.
    """
    times = times or frame_times(source)
    if not wanted:
        return
    if wanted[0] < 0 or wanted[-1] >= len(times):
        number = wanted[0] if wanted[0] < 0 else wanted[-1]
        raise ValueError(f"{label_of(source)} has the frames 0 to {len(times) - 1}, there is no frame {number}")
    if not times.are_even(wanted):
        warn(
            "timing-changed",
            f"{label_of(source)} shows some frames longer than others: a video made of them has different timing",
        )
    with open_video(source) as (container, stream):
        left, display, metadata = iter(wanted), Display(stream), VideoMetadata(container)
        metadata.warn_utc()
        number = next(left)
        start = times.start_before(times.shown[number][0]) if times.exact else None
        if start is not None:
            container.seek(start, stream=stream)
        for position, frame in enumerate(each for packet in packets(container, stream) for each in packet.decode()):
            # A decoder may drop or repeat broken frames. Time stamps identify each frame; without them frames are
            # counted.
            time = times.shown[number][0]
            if (frame.pts < time) if times.exact else (position < number):
                continue
            if times.exact and frame.pts > time:
                break
            if frame.interlaced_frame and number == wanted[0]:
                warn(
                    "quality-lost",
                    f"{label_of(source)} is interlaced, so its stills have combing artifacts: `Video.Convert` "
                    "removes them",
                )
            image = display.to_image(frame)
            seconds = (frame.time or 0.0) - float((stream.start_time or 0) * stream.time_base)
            if exif := metadata.frame_exif(seconds):
                image.info["exif"] = exif
            yield image
            following = next(left, None)
            if following is None:
                return
            number = following
    raise ValueError(f"{label_of(source)} is broken: frame {number} cannot be decoded")


def recorded_at(file: Path) -> datetime | None:
    """The recording time written by the camera; None if missing. Raises ValueError for non-video files."""
    with open_video(file) as (container, _):
        metadata = VideoMetadata(container)
    metadata.warn_utc()
    return metadata.started_at


def can_be_copied(source: Blob) -> bool:
    """True if a video can be remuxed to MP4 unchanged: no packet is missing, corrupt or trimmed off."""
    with open_video(source) as (container, stream):
        if not str(container.format.name).startswith("mov") or _codec_name(stream) not in _MP4_CODECS:
            return False
        codec, filled = _codec_name(stream), (packet for packet in container.demux(stream) if packet.size)
        whole = [not (packet.is_discard or packet.is_corrupt or _has_hole(packet, codec)) for packet in filled]
        return all(whole) and len(whole) >= int(stream.frames)


def have_same_encoding(sources: list[Blob]) -> bool:
    """True if the videos come from one encoder with the same settings, so that they can be joined without encoding."""
    seen = set()
    for source in sources:
        with open_video(source) as (container, stream):
            if len(container.streams) > 1 or not can_be_copied(source):
                return False
            context, first = stream.codec_context, first_frame(source, container, stream)
            shown = Display(stream).size(first), first.rotation, is_mirrored(first), first.color_trc, first.colorspace
            seen.add((context.name, bytes(context.extradata or b""), stream.time_base, stream.average_rate, shown))
    return len(seen) == 1
