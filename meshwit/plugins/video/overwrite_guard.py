"""Prevent a saved video from overwriting a camera original."""

from pathlib import Path

from meshwit.blob import Blob
from meshwit.files.overwrite_protection import Replaced
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import preserve_camera_file
from meshwit.plugins.video.decoding import open_video
from meshwit.plugins.video.metadata import VideoMetadata


def preserve_video(context: Context, file: Path, path: str, video: Blob, was: Replaced, *, keeps: bool = True) -> bool:
    """Rename a camera original before a video replaces it; False if the file is not an original.

    Args:
        keeps: if False, only warn that it is replaced.

    Raises:
        OSError: it cannot be renamed.
    """
    try:
        with open_video(file) as (there, _), open_video(video) as (new, _):
            old = VideoMetadata(there)
            if old.started_at is None or old.is_made_here:
                if was is Replaced.RESULT:
                    warn(
                        "file-replaced",
                        f'"{path}" was an earlier result of {(there.duration or 0) / 1e6:.1f} s, and is replaced',
                    )
                return False
            is_other = old.started_at != VideoMetadata(new).started_at
    except ValueError, OSError:
        return False
    preserve_camera_file(context, file, path, "video", is_other=is_other, keeps=keeps)
    return True
