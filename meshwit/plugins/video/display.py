"""Frames as a player shows them on an ordinary screen: upright, with square pixels, in the colours of sRGB."""

import struct
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.image.file_formats import PillowImage, check_size
from meshwit.plugins.image.tone_mapping import color_table
from meshwit.plugins.video.encoding import encoder_frame, is_encoder_frame

if TYPE_CHECKING:
    import av
    import av.filter
    from PIL import Image
else:
    Image = lazy_module("PIL.Image")
    av = lazy_module("av")


class Display:
    """Shows the frames of one video track."""

    def __init__(self, stream: Any) -> None:
        self._pixel_aspect = stream.sample_aspect_ratio or 1
        self._fields: Any = None
        self._decoder = stream.codec_context
        self._first_aspect = self._decoder.sample_aspect_ratio
        self._is_first = True

    def size(self, frame: Any) -> tuple[int, int]:
        """Width and height of a frame's image. Raises ValueError."""
        width, height = self._unrotated_size(frame)
        return (height, width) if frame.rotation % 180 else (width, height)

    def to_image(self, frame: Any) -> PillowImage:
        """The image of a frame. Raises ValueError."""
        (width, height), rotation = self._unrotated_size(frame), frame.rotation
        self._warn_about_losses(frame)
        kind = av.video.reformatter.Interpolation
        how = kind.BICUBIC | kind.ACCURATE_RND | kind.FULL_CHR_H_INT  # the quicker way darkens by up to 2 of 255
        image: PillowImage = frame.reformat(width, height, "rgb24", interpolation=how, threads=1).to_image()
        if any(part.is_alpha for part in frame.format.components):
            alpha = frame.reformat(width, height, "rgba", interpolation="BICUBIC", threads=1).to_ndarray()[..., 3]
            if alpha.min() < 255:
                image.putalpha(Image.fromarray(alpha.copy()))
        if table := color_table(int(frame.color_trc), int(frame.color_primaries)):
            image = image.filter(table)
        if is_mirrored(frame):
            image = image.transpose(Image.Transpose.FLIP_TOP_BOTTOM)
        return image.rotate(rotation, expand=True) if rotation % 360 else image

    def for_encoder(self, frame: Any, size: tuple[int, int], *, bars: bool) -> Any:
        """Like `encoder_frame` on the frame's image, but copies a frame that needs no change: an RGB round trip is
        slower than encoding and blurs colour edges. Raises ValueError."""
        is_upright = not (frame.rotation % 360 or is_mirrored(frame))
        if not (is_upright and self._pixel_aspect == 1 and is_encoder_frame(frame, size)):
            return encoder_frame(self.to_image(frame), size, bars=bars)
        self._warn_about_losses(frame)
        copy = av.VideoFrame.from_ndarray(frame.to_ndarray(), "yuv420p")  # without its kind and side data
        copy.colorspace, copy.color_range = frame.colorspace, frame.color_range
        return copy

    def _warn_about_losses(self, frame: Any) -> None:
        if self._first_aspect and self._decoder.sample_aspect_ratio not in (None, 0, self._first_aspect):
            self._first_aspect = None
            warn(
                "size-changed",
                "a video changes its aspect ratio, as from 4:3 to 16:9: all frames get that of the first",
            )
        if self._is_first and frame.side_data.get("SPHERICAL") is not None:
            warn("metadata-lost", "a video loses its mark of a 360° panorama: players show the result flat")
        self._is_first = False

    def deinterlace(self, frame: Any) -> Iterator[Any]:
        """Feed the next frame, or None at the end. An interlaced frame is returned once the next is known."""
        if self._fields is None and frame is not None and frame.interlaced_frame:
            self._fields = _deinterlacer(frame)
        if self._fields is None:
            yield from () if frame is None else (frame,)
            return
        self._fields.vpush(frame)
        while True:
            try:
                yield self._fields.vpull()
            except BlockingIOError, EOFError:
                return

    def _unrotated_size(self, frame: Any) -> tuple[int, int]:
        return check_size(round(frame.width * self._pixel_aspect), frame.height, "a video")


def is_mirrored(frame: Any) -> bool:
    """True if players flip the frame vertically before rotating it, as phones request after "flip"."""
    matrix = frame.side_data.get("DISPLAYMATRIX")
    if matrix is None:
        return False
    a, b, _, c, d = struct.unpack_from("5i", matrix)
    return bool(a * d < b * c)


def _deinterlacer(frame: Any) -> Any:
    """FFmpeg's filter for frames like this one."""
    graph: Any = av.filter.Graph()
    source = graph.add(
        "buffer",
        video_size=f"{frame.width}x{frame.height}",
        pix_fmt=frame.format.name,
        time_base=str(frame.time_base),
        colorspace=str(int(frame.colorspace)),
        range=str(int(frame.color_range)),
    )
    graph.link_nodes(
        source, graph.add("bwdif", "mode=send_frame:deint=interlaced"), graph.add("buffersink")
    ).configure()
    return graph
