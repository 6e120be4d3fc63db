"""Opens video and audio files for reading, in the same way with every supported version of PyAV.

Only containers that hold their own data are read: a playlist could make FFmpeg open any file or address that its author
wrote into it.
"""

import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module
from meshwit.plugins.video.metadata import WITH_XMP

if TYPE_CHECKING:
    import av
else:
    av = lazy_module("av")

READABLE = "mov,matroska,avi,mpegts,mpeg,ogg,flv,mxf,dv,asf"
"""FFmpeg's names of the formats that are read."""


def open_container(path: Path, formats: str = READABLE) -> Any:
    """Open a file of one of these formats for reading, whatever encoding its metadata has. Raises FFmpegError."""
    options = {"format_whitelist": formats, "protocol_whitelist": "file", **WITH_XMP}
    with warnings.catch_warnings():
        # Only MP4 has this option, but the format is unknown until the file is open.
        warnings.filterwarnings("ignore", r".* options: \{'export_xmp': '1'\}")
        return av.open(str(path), "r", container_options=options)
