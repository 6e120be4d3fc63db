"""Read audio from video and sound files, and write it to a new video as stereo AAC."""

import contextlib
import itertools
import math
from collections.abc import Generator, Iterator
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.file_formats import label_of
from meshwit.plugins.video.containers import READABLE, open_container
from meshwit.plugins.video.encoding import MUXING
from meshwit.plugins.video.metadata import VideoMetadata
from meshwit.plugins.video.splices import packets

if TYPE_CHECKING:
    import av
    import numpy as np
    from av.codec import context as codec_context
    from numpy.typing import NDArray

    type Samples = NDArray[np.float32]
else:
    av = lazy_module("av")
    np = lazy_module("numpy")
    codec_context = lazy_module("av.codec.context")

RATE = 48_000
"""Samples per second, in both channels."""
_CODED_SAMPLES = 1024
_TOLERANCE = RATE // 20
"""Smaller gaps between adjacent parts are rounding errors, and correcting them would click."""
_SILENT = 0.001
"""60 dB below full scale."""
_PEAK_MAX = 1.01
_CUT_S_MIN = 0.15
"""In most videos, the track lengths differ by less."""
_SHORT_S_MIN = 1.0
_SOUND_FILES = f"{READABLE},wav,w64,aiff,caf,mp3,aac,flac"


class SoundTrack:
    """The audio track of a video being written. Parts are placed by time, and gaps are silent."""

    def __init__(self, container: Any) -> None:
        self._container = container
        self._stream = container.add_stream("aac", rate=RATE, layout="stereo")
        self._stream.codec_context.flags |= codec_context.Flags.bitexact
        self._waiting: list[Samples] = []
        self._coded = 0
        self._has_begun = False
        """A part's first samples are placed exactly; later ones follow contiguously unless far off."""
        self.end = 0
        """Number of samples so far."""

    def add(self, samples: Samples, time: Fraction) -> None:
        """Add samples of shape (2, n), starting `time` seconds into the video. Earlier samples are not moved."""
        gap = round(time * RATE) - self.end
        tolerance = _TOLERANCE if self._has_begun else 0
        if gap > tolerance:
            self._append(np.zeros((2, gap), np.float32))
        elif gap < -tolerance:
            samples = samples[:, -gap:]
        self._has_begun |= samples.size > 0
        self._append(samples)

    def encode(self, time: Fraction) -> None:
        """Write the samples before that time; later ones could still be cut off."""
        count = (min(self.end, round(time * RATE)) - self._coded) // _CODED_SAMPLES
        if count > 0:
            samples = np.concatenate(self._waiting, axis=1)
            self._write(samples[:, : count * _CODED_SAMPLES])
            self._waiting = [samples[:, count * _CODED_SAMPLES :]]

    def finish_part(self, time: Fraction) -> None:
        """End the audio at that time, truncating it or padding it with silence."""
        end, self._has_begun = round(time * RATE), False
        self._append(np.zeros((2, max(0, end - self.end)), np.float32))
        samples = np.concatenate(self._waiting, axis=1)
        self._waiting = [samples[:, : max(0, end - self._coded)]]
        self.end = self._coded + self._waiting[0].shape[1]

    def close(self) -> None:
        """Write all that is left."""
        self._write(np.concatenate([np.zeros((2, 0), np.float32), *self._waiting], axis=1))
        self._container.mux(self._stream.encode(None))

    def _append(self, samples: Samples) -> None:
        self._waiting.append(samples)
        self.end += samples.shape[1]

    def _write(self, samples: Samples) -> None:
        for at in range(0, samples.shape[1], _CODED_SAMPLES):
            part = np.ascontiguousarray(samples[:, at : at + _CODED_SAMPLES])
            frame = av.AudioFrame.from_ndarray(part, "fltp", "stereo")
            frame.sample_rate, frame.pts, frame.time_base = RATE, self._coded, Fraction(1, RATE)
            self._container.mux(self._stream.encode(frame))
            self._coded += part.shape[1]


class AudibleSpan:
    """The span in which a video has audible sound, in seconds from its first frame."""

    def __init__(self) -> None:
        self._first = self._last = Fraction(0)

    def add(self, samples: Samples, time: Fraction) -> None:
        """Note samples that begin at that time."""
        if _is_audible(samples):
            self._first, self._last = min(self._first, time), max(self._last, time)

    def warn_cut_audio(self, source: Blob, length: Fraction) -> None:
        """Report how much audio falls before or after a video of this length."""
        for seconds, where in ((-self._first, "before its first"), (self._last - length, "after its last")):
            if seconds > _CUT_S_MIN:
                what = f"{float(seconds):.1f} s of sound {where} image"
                warn("content-skipped", f"{label_of(source)} has {what}, which is left out")


class Resampler:
    """Turns decoded sound into samples of shape (2, n), each part with its time in seconds."""

    def __init__(self) -> None:
        self._resampler = av.AudioResampler("fltp", "stereo", RATE)
        self._end = Fraction(0)
        self._gain = 1.0
        self._as_floats = av.AudioResampler("flt")

    def samples(self, frame: Any) -> Iterator[tuple[Fraction, Samples]]:
        """Resample a frame; None flushes the remaining samples."""
        time = self._end if frame is None or frame.pts is None else frame.pts * frame.time_base
        if frame is not None and frame.layout.nb_channels > 2 and frame.layout.name.endswith(" channels"):
            frame = self._downmix(frame)
        if frame is not None:  # players send mono to both sides unchanged; FFmpeg lowers it by 3 dB
            self._gain = math.sqrt(2) if frame.layout.name in ("mono", "1 channels") else 1.0
        for part in self._resampler.resample(frame):
            samples: Any = part.to_ndarray() * self._gain
            yield time, samples
            time += Fraction(part.samples, RATE)
        self._end = time

    def _downmix(self, frame: Any) -> Any:
        """Sum channels without a speaker layout, as from a recorder: FFmpeg would drop one as the subwoofer."""
        samples = np.concatenate([part.to_ndarray() for part in self._as_floats.resample(frame)], axis=1)
        mixed = av.AudioFrame.from_ndarray(samples.reshape(1, -1, frame.layout.nb_channels).sum(axis=2), "fltp", "mono")
        mixed.sample_rate = frame.sample_rate
        return mixed


def add_sound(film: Path, sound: Blob, path: Path) -> None:
    """Write an MP4 with new audio fitted to its length, copying the frames unchanged. Raises ValueError."""
    try:
        with (
            open_container(film) as images,
            av.open(str(path), "w", format="mp4", container_options=MUXING) as target,
            contextlib.closing(_sound_of(sound, Fraction(images.duration or 0, av.time_base) or None)) as parts,
        ):
            metadata = VideoMetadata(images)
            metadata.warn_losses()
            target.metadata.update(metadata.preserved_tags())
            stream: Any = images.streams.video[0]
            out, track = target.add_stream_from_template(stream), SoundTrack(target)
            begin = stream.start_time or 0
            end = Fraction(0)
            for packet in images.demux(stream):
                if not packet.size:
                    continue
                if packet.pts is None or packet.dts is None:
                    raise ValueError("the images have no times: use Video.Convert first")
                end = max(end, (packet.pts - begin + packet.duration) * stream.time_base)
                while track.end < end * RATE and (part := next(parts, None)) is not None:
                    track.add(part[1], part[0])
                track.encode(end)
                packet.pts, packet.dts = packet.pts - begin, packet.dts - begin
                packet.stream = out
                target.mux(packet)
            if end - (heard := Fraction(track.end, RATE)) > _SHORT_S_MIN:
                lasts = f"{float(heard):.1f} of the {float(end):.1f} s of the video"
                warn("audio-changed", f"{label_of(sound)} lasts for {lasts}: the rest is silent")
            elif any(at > end + _SHORT_S_MIN for at, _ in parts):
                warn("content-cut", f"{label_of(sound)} is cut off with the video, after {float(end):.1f} s")
            track.finish_part(end)
            track.close()
    except av.FFmpegError as reason:
        raise ValueError(f"the images cannot be copied ({reason.strerror}): use Video.Convert first") from None


def select_audio_track(source: Blob) -> int | None:
    """The number of the audio track to use, or None. Warns about other tracks. Raises ValueError."""
    with _open(source) as container:
        channels = {int(each.index): getattr(each.codec_context, "channels", 0) for each in container.streams.audio}
    if not channels:
        return None
    heard = [track for track in channels if len(channels) > 1 and _has_signal(source, track)] or [min(channels)]
    if channels[heard[0]] > 2:
        warn("audio-changed", f"{label_of(source)} has {channels[heard[0]]} audio channels: they become stereo")
    if len(heard) > 1:
        warn("content-skipped", f"{label_of(source)} has {len(heard)} audio tracks: only the first is used")
    return heard[0]


def gain_for(source: Blob, track: int | None, start: Fraction = Fraction(0), stop: Fraction | None = None) -> float:
    """The factor that brings a part of a track within full scale, beyond which AAC distorts; prints it. Only
    recordings in floating point and mixes of many channels go far beyond. Raises ValueError."""
    if track is None:
        return 1.0
    with _open(source) as container:
        codec = container.streams[track].codec_context
        if codec is None or not (codec.name.startswith("pcm_f") or codec.channels > 2):
            return 1.0
        peak = 0.0
        for time, samples in _samples(container, track):
            if stop is not None and time >= stop:
                break
            peak = max(peak, float(np.abs(samples[:, max(0, round((start - time) * RATE)) :]).max(initial=0)))
    if not _PEAK_MAX < peak < math.inf:
        return 1.0
    warn("audio-changed", f"{label_of(source)} goes beyond full scale: it is {20 * math.log10(peak):.1f} dB quieter")
    return 1 / peak


def _has_signal(source: Blob, track: int) -> bool:
    """False for the track of an input without a microphone, and for one without a decoder."""
    with _open(source) as container:
        if container.streams[track].codec_context is None:
            return False
        return any(_is_audible(samples) for _, samples in _samples(container, track))


def _is_audible(samples: Samples) -> bool:
    return bool(np.abs(samples).max(initial=0) > _SILENT)


def _sound_of(source: Blob, used: Fraction | None) -> Generator[tuple[Fraction, Samples]]:
    """Timed audio from a sound file, or from a video's first frame onward; `used` is the seconds needed. Raises
    ValueError."""
    track = select_audio_track(source)
    if track is None:
        raise ValueError(f"{label_of(source)} has no sound")
    gain = gain_for(source, track, stop=used)
    with _open(source) as container:
        yield from ((time, samples * gain) for time, samples in _samples(container, track))


def _samples(container: Any, track: int) -> Iterator[tuple[Fraction, Samples]]:
    resampler, begin = Resampler(), Fraction(container.start_time or 0, av.time_base)
    if (images := next(iter(container.streams.video), None)) is not None and images.start_time and images.average_rate:
        begin = images.start_time * images.time_base  # a video, not cover art
    frames = (frame for packet in packets(container, container.streams[track]) for frame in packet.decode())
    for frame in itertools.chain(frames, [None]):
        for time, samples in resampler.samples(frame):
            yield time - begin, samples


@contextlib.contextmanager
def _open(source: Blob) -> Iterator[Any]:
    try:
        with open_container(source.path, _SOUND_FILES) as container:
            yield container
    except av.FFmpegError as reason:
        raise ValueError(f"{label_of(source)} has no sound that can be read: {reason.strerror}") from None
