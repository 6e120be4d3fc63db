"""The Video controller: composes, reads and joins videos."""

import math
from pathlib import PurePath
from typing import TYPE_CHECKING, Annotated, Any

from meshwit.lang.exception_messages import NullValueError
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Blob, Bool, Double, Int, Script, String
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access.paths import existing_file, save
from meshwit.plugins.image import Image, ImageCollection, store_image
from meshwit.plugins.video.types import VIDEO, VIDEO_INFO, Video, VideoCollection, VideoInfo

if TYPE_CHECKING:
    import fractions

    from meshwit.plugins.video import audio as sound_tracks
    from meshwit.plugins.video import composing, decoding, encoding, overwrite_guard, transcoding
else:
    decoding = lazy_module("meshwit.plugins.video.decoding")
    encoding = lazy_module("meshwit.plugins.video.encoding")
    composing = lazy_module("meshwit.plugins.video.composing")
    overwrite_guard = lazy_module("meshwit.plugins.video.overwrite_guard")
    sound_tracks = lazy_module("meshwit.plugins.video.audio")
    transcoding = lazy_module("meshwit.plugins.video.transcoding")
    fractions = lazy_module("fractions")

_SUFFIXES = {
    "video/mp4": (".mp4", ".m4v", ".mov", ".3gp"),
    "video/webm": (".webm",),
    "video/x-matroska": (".mkv",),
    "video/x-msvideo": (".avi",),
    "video/mp2t": (".ts", ".mts", ".m2ts"),
    "video/mpeg": (".mpg", ".mpeg"),
    "video/ogg": (".ogv",),
    "video/x-flv": (".flv",),
    "video/mxf": (".mxf",),
}

Info = Annotated[VideoInfo, Script("VideoInfo")]


def _count(items: Any, *_: Any) -> float:
    return float(len(items))


def _bytes_of(video: Any, *_: Any) -> float:
    return float(video.size)


def _check_extension(video: Any, path: str) -> None:
    endings = _SUFFIXES.get(video.media_type, (video.suffix,))
    if PurePath(path).suffix.lower() not in endings:
        raise ValueError(
            f'"{path}" does not have the extension of a file of type {video.media_type}: {", ".join(endings)}'
        )


def _prepare_save(_context: Context, video: Any, path: str) -> list[Any]:
    """Fail before a video that cannot be saved travels to the leader."""
    _check_extension(video, path)
    return [video, path]


class Videos(Controller):
    """Videos: compose from images, split into frames, trim, join and convert.

    Joined and converted videos keep their audio; `Video.AddSound` adds audio to a composed one. The first non-silent
    audio track is used. Frames are read as a standard screen shows them: HDR is tone-mapped and pixels are square.
    Re-encoded videos keep their date and location, and are deinterlaced if marked as interlaced; transparent areas
    become black. Video without a declared colour space is read as BT.601. Output is 8-bit, with 48 kHz stereo AAC.
    New videos also keep title, description, keywords, author and copyright, but no other metadata or tracks; a note
    reports a lost timecode, camera, rating, subtitles or chapters. Surround sound loses its subwoofer channel; more
    than two channels without a speaker layout are summed.
    """

    prefix = "Video"
    types = (VIDEO, VIDEO_INFO)
    modules = ("av", "PIL")
    extra = "media"

    @activity(work=_count)
    def Compose(
        self,
        context: Context,
        images: ImageCollection,
        fps: Double = 24.0,
        crf: Int = 20,
        width: Int | None = None,
        height: Int | None = None,
        missing: String = "Fail",
    ) -> Video:
        """A video of the images in order, as 8-bit sRGB H.264 in MP4; use `Image.Pad` to make them the same size.

        `crf` is the quality, from 0 (best) to 51 (smallest file). `width` and `height` scale the video; giving only
        one keeps the aspect ratio. `missing` handles NULL images from skipped tasks: "Fail" lists them, "Hold"
        repeats the previous image to keep the video's length, and "Skip" omits them. Transparent areas become black;
        `Image.Pad` sets another background. List numbered files with `Transform.Sort(Files.Glob("*.png"))`, which
        puts `f2.png` before `f10.png`.
        """
        return composing.compose(context, images, fps, crf, width, height, missing)

    @activity(work=_bytes_of)
    def Probe(self, video: Video) -> Info:
        """The properties of a video: Width, Height, Frames, Fps, DurationSeconds and Codec."""
        return decoding.probe(video)

    @activity(work=_bytes_of)
    def ExtractFrame(self, video: Video, index: Int) -> Image:
        """One frame of the video, indexed from 0. It keeps the date, location, author and copyright."""
        return next(decoding.frames(video, range(index, index + 1)))

    @activity(work=_bytes_of)
    def ExtractFrames(
        self, context: Context, video: Video, start: Int = 0, stop: Int | None = None, step: Int = 1
    ) -> ImageCollection:
        """The frames from `start` (counted from 0), in steps of `step`, up to but excluding `stop` if given."""
        if step < 1:
            raise ValueError(f"step must be at least 1, got {step}")
        times = decoding.frame_times(video)
        wanted = range(start, len(times) if stop is None else stop, step)
        return [store_image(image, context.blobs) for image in decoding.frames(video, wanted, times)]

    @activity(work=_count)
    def Concatenate(self, context: Context, videos: VideoCollection) -> Video:
        """The videos joined in order. Those from `Video.Compose` with the same settings are joined losslessly.
        Others are re-encoded, keeping their timing and audio, and must have the same size."""
        if not videos or None in videos:
            what = f"videos[{videos.index(None)}] is NULL" if videos else "there are none"
            raise (NullValueError if videos else ValueError)(f"these videos cannot be joined: {what}")
        with composing.new_video(context) as path:
            if transcoding.can_join_losslessly(videos):
                encoding.join_videos([video.path for video in videos], path, transcoding.joined_metadata(videos))
            else:
                transcoding.transcode_videos(videos, path, crf=18)
            return context.blobs.put_file(path, "video/mp4")

    @activity(work=_bytes_of)
    def Convert(
        self,
        context: Context,
        video: Video,
        crf: Int = 20,
        width: Int | None = None,
        height: Int | None = None,
        bars: Bool = False,
    ) -> Video:
        """The video with its audio as an MP4 that all players open; the numeric options work as in Video.Compose.

        `bars` keeps the aspect ratio within `width` and `height` and fills the rest with black, so that a portrait
        clip can be joined with landscape ones.
        """
        with composing.new_video(context) as path:
            transcoding.transcode_videos([video], path, crf, width, height, bars=bars)
            return context.blobs.put_file(path, "video/mp4")

    @activity(work=_bytes_of)
    def Trim(self, context: Context, video: Video, start: Double, stop: Double | None = None, crf: Int = 18) -> Video:
        """The video from `start` to `stop` in seconds, or to the end; re-encoded, with its audio.

        A cut within 25 ms of the start of a frame snaps to it. At a variable frame rate, each frame is shown until the
        next one, or until `stop`.
        """
        if not 0 <= start < (math.inf if stop is None else stop) or stop == math.inf:
            raise ValueError(f"a part begins at 0 s or later and ends after that, not from {start} to {stop}")
        part = fractions.Fraction(str(start)), None if stop is None else fractions.Fraction(str(stop))
        with composing.new_video(context) as path:
            transcoding.transcode_videos([video], path, crf, part=part)
            return context.blobs.put_file(path, "video/mp4")

    @activity(work=_bytes_of)
    def WithoutGps(self, context: Context, video: Video, crf: Int = 18) -> Video:
        """The video without its GPS position; re-encoded, with its audio.

        Place names in the title, description and keywords are kept.
        """
        with composing.new_video(context) as path:
            transcoding.transcode_videos([video], path, crf, has_place=False)
            return context.blobs.put_file(path, "video/mp4")

    @activity(work=_bytes_of)
    def AddSound(self, context: Context, video: Video, sound: Blob) -> Video:
        """The video with audio from a sound file, or from another video's first frame onward; its length is
        unchanged.

        Existing audio is replaced. An untrimmed MP4's frames are copied losslessly; others are re-encoded. Longer
        audio is cut, and shorter audio is not repeated.
        """
        with composing.new_video(context) as path:
            images = video.path
            if not decoding.can_be_copied(video):
                images = path.with_name("images.mp4")
                transcoding.transcode_videos([video], images, crf=18)
            sound_tracks.add_sound(images, sound, path)
            return context.blobs.put_file(path, "video/mp4")

    @activity(local=True, volatile=True, reads="path")
    def Open(self, context: Context, path: String) -> Video:
        """The video in a file on the leading device, unchanged; the file must be in an allowed folder."""
        file = existing_file(context, path)
        return context.blobs.put_file(file, decoding.identify(file), path)

    @activity(work=_bytes_of, aliases=("Video",))
    def FromBlob(self, blob: Blob) -> Video:
        """The video in a blob, for example from `Files.Read`; fails if it is corrupt or not a video."""
        return blob.retyped(decoding.identify(blob))

    @activity(local=True, effect=True, writes="path", deferrable=True, prepare=_prepare_save)
    def Save(self, context: Context, video: Video, path: String) -> None:
        """Writes the video to a file on the leading device; the extension must match its format.

        An existing file is replaced. A different camera original is first renamed to `NAME.own1.mp4`, as is a result
        that was edited since. The video's own original is kept as `NAME.mp4_original`.
        """
        _check_extension(video, path)
        save(context, path, video, lambda file, was: overwrite_guard.preserve_video(context, file, path, video, was))
