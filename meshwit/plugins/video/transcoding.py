"""Re-encode videos as one MP4, preserving frame timing and audio sync."""

from collections import deque
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.file_formats import label_of, stretch_note
from meshwit.plugins.video.audio import RATE, AudibleSpan, Resampler, SoundTrack, gain_for, select_audio_track
from meshwit.plugins.video.decoding import (
    FrameTimes,
    first_frame,
    frame_rate,
    frame_times,
    have_same_encoding,
    open_video,
)
from meshwit.plugins.video.display import Display
from meshwit.plugins.video.encoding import MUXING, video_size, video_stream
from meshwit.plugins.video.metadata import VideoMetadata
from meshwit.plugins.video.splices import packets

if TYPE_CHECKING:
    import av
else:
    av = lazy_module("av")

type TimeRange = tuple[Fraction, Fraction | None]
"""Start and stop in seconds; None for the end."""
type _Piece = tuple[Fraction, Fraction | None, Any]
"""A frame or some sound; see `_parts`."""
_APART_S = 2
"""Maximum interleaving distance between frames and their audio."""
TICKS = 60_000
"""Ticks per second; frames at 24, 25, 30, 48, 50, 60 and 29.97 fps start on a tick. MPEG-4 allows up to 65,535."""
_PACE_OFF_S = 0.01
_PART_OFF_S = 0.1
_SLIVER_S = 0.025
_SHAPE_OFF = 0.02
"""Aspect ratio tolerance. A recorded stream may change size, and is scaled to its initial size."""


def transcode_videos(
    sources: Sequence[Blob],
    path: Path,
    crf: int,
    width: int | None = None,
    height: int | None = None,
    *,
    bars: bool = False,
    part: TimeRange | None = None,
    has_place: bool = True,
) -> None:
    """Concatenate and re-encode videos.

    Args:
        sources: the videos, all of the same size.
        path: the MP4 to write.
        crf: as for `encode_video`.
        width: output width; None for the first video's, or to keep the aspect ratio.
        height: likewise.
        bars: change the aspect ratio with black bars instead of stretching.
        part: the range to write from each video.
        has_place: False omits the recording location.

    Raises:
        ValueError: different sizes, a number out of range, or a corrupt video.
    """
    sizes, rates = zip(*map(_format_of, sources), strict=True)
    first, rate = sizes[0], max(rates)  # the rate signals to players what they must support
    metadata = {name: text for name, text in joined_metadata(sources).items() if has_place or name != "location"}
    tracks = [select_audio_track(source) for source in sources]
    size = video_size(first, width, height)
    if not bars and (stretch := stretch_note(first, size)):
        warn("size-changed", f"{label_of(sources[0])} {stretch}: `bars: true` keeps its proportions")
    with av.open(str(path), "w", format="mp4", container_options=MUXING) as target:
        stream = video_stream(target, rate, crf, size, Fraction(1, TICKS))
        target.metadata.update(metadata)
        has_slivers = part is not None and 2 * _SLIVER_S * rate < 1
        if has_slivers or not _has_constant_rate(sources):  # an MP4 has durations in the order of decoding: no B-frames
            stream.codec_context.max_b_frames = 0
        sound = SoundTrack(target) if any(track is not None for track in tracks) else None
        begin, ticks = Fraction(0), -1
        durations: dict[int, int] = {}

        def write(coded: list[Any]) -> None:
            for packet in coded:  # the encoder assumes equal frame durations, which is wrong for the last
                packet.duration = durations.pop(packet.pts, packet.duration)
                target.mux(packet)

        for position, source in enumerate(sources):
            end, heard, own = begin, AudibleSpan(), None
            gain = gain_for(source, tracks[position], *part or ())
            for time, lasts, piece in _pieces(source, tracks[position], part):
                if lasts is None:
                    if sound is not None:
                        sound.add(piece * gain, begin + time)
                        heard.add(piece, time)
                    continue
                display, decoded = piece
                across, down = display.size(decoded)
                if own is not None and abs(across / down - own) > _SHAPE_OFF:
                    raise ValueError(
                        f"{label_of(source)} changes its shape after {float(time):.1f} s: from {first[0]} x {first[1]} "
                        f"to {across} x {down} pixels"
                    )
                if own is None and (across, down) != first:
                    raise ValueError(
                        f"videos[{position}] has {across} x {down} pixels, the first has "
                        f"{first[0]} x {first[1]}: all images of a video must have the same size, as "
                        f"`Video.Convert(…, width: {first[0]}, height: {first[1]}, bars: true)` gives it"
                    )
                own = own or across / down
                ticks = max(ticks + 1, round((begin + time) * TICKS))
                frame = display.for_encoder(decoded, size, bars=bars)
                frame.pts, frame.time_base, durations[ticks] = ticks, Fraction(1, TICKS), round(lasts * TICKS)
                write(stream.encode(frame))
                end = max(end, begin + time + lasts)
                if sound is not None:
                    sound.encode(end)
            if own is None and part is not None:
                raise ValueError(f"{label_of(source)} ends before {float(part[0]):g} s")
            if part is not None and part[1] is not None and part[0] + end - begin < part[1] - _PART_OFF_S:
                warn(
                    "content-cut",
                    f"{label_of(source)} ends after {float(part[0] + end - begin):.1f} s, so the part is shorter",
                )
            if sound is not None:
                sound.finish_part(end)
                heard.warn_cut_audio(source, end - begin)
            begin = end
        write(stream.encode(None))
        if sound is not None:
            sound.close()


def joined_metadata(sources: Sequence[Blob]) -> dict[str, str]:
    """The metadata of the first video that has any (a title card has none). Warns about losses and ambiguities."""
    found = []
    for source in sources:
        with open_video(source) as (container, _):
            found.append(VideoMetadata(container))
        found[-1].warn_losses()
    position = next((at for at, each in enumerate(found) if each.preserved_tags()), 0)
    metadata, start = found[position].preserved_tags(), found[position].started_at
    if position and "location" in metadata:
        warn(
            "metadata-inherited",
            f"the joined video records where videos[{position}] was taken: `Video.WithoutGps` removes that",
        )
    if start and any(each.started_at and abs(each.started_at - start).days for each in found):
        warn(
            "metadata-inherited",
            f"the joined video has the date of videos[{position}], {start.date()}; other parts are from other days",
        )
    return metadata


def _format_of(source: Blob) -> tuple[tuple[int, int], Fraction]:
    """The upright frame size and the frame rate."""
    with open_video(source) as (container, stream):
        rate = frame_rate(container, stream) or Fraction(25)
        size = Display(stream).size(first_frame(source, container, stream))
        return size, Fraction(rate)


def can_join_losslessly(sources: list[Blob]) -> bool:
    """True if `join_videos` can copy these videos.

    B-frames are decoded ahead of their time. At a variable rate, that lead differs between the end of one video and
    the start of the next, so their decoding times would overlap or leave a gap.
    """
    if not have_same_encoding(sources):
        return False
    with open_video(sources[0]) as (_, stream):
        return not stream.codec_context.has_b_frames or _has_constant_rate(sources)


def _has_constant_rate(sources: Sequence[Blob]) -> bool:
    """True if all frames of the videos have about the same duration."""
    seconds: set[Fraction] = set()
    for source in sources:
        with open_video(source) as (container, stream):
            times = frame_times(source)
            stamps = [time for time, _ in times.shown] if times.exact else []
            if container.format.name == "avi":
                stamps = [each.dts for each in container.demux(stream) if each.size and each.dts is not None]
            gaps = [later - one for one, later in pairwise(stamps)]
            seconds |= {each * stream.time_base for each in (*gaps, *(lasts for _, lasts in times.shown)) if each}
    return not seconds or max(seconds) - min(seconds) < _PACE_OFF_S


def _pieces(source: Blob, track: int | None, part: TimeRange | None) -> Iterator[_Piece]:
    """Like `_parts`, but limited to a range, with times relative to its start."""
    if part is None:
        yield from _hold_frames(_parts(source, track))
        return
    times = frame_times(source)
    start, stop = _snap_to_frames(source, times, part)
    for time, lasts, piece in _hold_frames(_parts(source, track, (start, times) if start else None)):
        if stop is not None and lasts is not None and time > stop + _APART_S:  # slides come long after their sound
            return
        end = time + (Fraction(piece.shape[1], RATE) if lasts is None else lasts)
        if end > start and (stop is None or time < stop):
            begin = time if lasts is None else max(time, start)
            yield begin - start, None if lasts is None else min(end, stop or end) - begin, piece


def _hold_frames(pieces: Iterator[_Piece]) -> Iterator[_Piece]:
    """Let each frame last until the next one, as players do. Many formats store only a nominal duration."""
    held: _Piece | None = None
    for time, lasts, content in pieces:
        if lasts is None:
            yield time, lasts, content
            continue
        if held is not None:
            yield (held[0], time - held[0], held[2]) if time > held[0] else held
        held = time, lasts, content
    if held is not None:
        yield held


def _snap_to_frames(source: Blob, times: FrameTimes, part: TimeRange) -> TimeRange:
    """Snap a range to nearby frame boundaries: a sliver of a frame would change the frame rate."""
    with open_video(source) as (_, stream):
        begin, unit = stream.start_time or 0, stream.time_base
    if not times.exact:
        return part

    def nearest(time: Fraction) -> Fraction:
        wanted = float(time / unit + begin)
        found: Fraction = (min((at for at, _ in times.shown), key=lambda at: abs(at - wanted)) - begin) * unit
        return found if abs(found - time) <= _SLIVER_S else time

    start, stop = nearest(part[0]), None if part[1] is None else nearest(part[1])
    return (start, stop) if stop is None or start < stop else part


def _parts(source: Blob, track: int | None, since: tuple[Fraction, FrameTimes] | None = None) -> Iterator[_Piece]:
    """Images and the sound of a track in the order of the file, by time in seconds since the first image.

    A frame comes with the seconds that it lasts and its `Display`, sound with None.
    Much of what precedes `since` is skipped.
    """
    with open_video(source) as (container, stream):
        rate = Fraction(frame_rate(container, stream) or 25)
        begin = (stream.start_time or 0) * stream.time_base
        stamped = container.format.name != "avi"  # AVI has only decoding timestamps
        places: deque[int] = deque()  # those times, which frames take in turn
        resampler, display, shown = Resampler(), Display(stream), 0
        times: deque[tuple[Fraction, Fraction]] = deque()

        if since is not None:
            wanted = int((begin + since[0] - _APART_S) / stream.time_base)
            if (start := since[1].start_before(wanted)) is not None:
                container.seek(start, stream=stream)

        def images(frame: Any) -> Iterator[tuple[Fraction, Fraction, tuple[Display, Any]]]:
            return ((*times.popleft(), (display, whole)) for whole in display.deinterlace(frame))

        for packet in packets(container, stream, *([] if track is None else [container.streams[track]])):
            if not stamped and packet.size and packet.stream is stream and packet.dts is not None:
                places.append(packet.dts)
            for frame in packet.decode():
                if packet.stream.type == "audio":
                    for time, samples in resampler.samples(frame):
                        yield time - begin, None, samples
                    continue
                stamp = frame.pts if stamped else places.popleft() if places else None
                time = shown / rate if stamp is None else stamp * stream.time_base - begin
                times.append((time, frame.duration * frame.time_base if stamped and frame.duration else 1 / rate))
                shown += 1
                yield from images(frame)
        yield from images(None)
