"""Bundle a frame's files into one: the image itself, or an archive if there are several."""

from __future__ import annotations

import json
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshwit.blob import Blob, BlobSource
from meshwit.plugins.blender.scene_types import SceneFileValue

ARCHIVE: Final = "application/zip"
_LIST: Final = "files"
"""Member with folder, name and media type of each file; the files are named by their positions."""


def bundle_files(files: Sequence[SceneFileValue], blobs: BlobSource, *, named: bool = False) -> Blob:
    """Bundle the files; `named` forces an archive, which keeps their names. Raises OSError."""
    if len(files) == 1 and not named:
        picture: Blob = files[0].content
        return picture
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder) / "frame.zip"
        with zipfile.ZipFile(target, "w", zipfile.ZIP_STORED, allowZip64=True) as archive:
            archive.writestr(_LIST, json.dumps([[each.folder, each.name, each.content.media_type] for each in files]))
            for number, each in enumerate(files):
                archive.write(each.content.path, str(number))
        return blobs.put_file(target, ARCHIVE)


def unbundle_files(one: Blob, folder: str, name: str, blobs: BlobSource) -> list[SceneFileValue]:
    """Unbundle a frame's files; a bare image gets the given folder and name. Raises ValueError and OSError."""
    if one.media_type != ARCHIVE:
        return [SceneFileValue(folder, name, one)]
    try:
        with zipfile.ZipFile(one.path) as archive:
            if any(each.compress_type != zipfile.ZIP_STORED for each in archive.infolist()):
                raise zipfile.BadZipFile("it is compressed, so it may have any size")
            listed = json.loads(archive.read(_LIST))
            return [
                SceneFileValue(str(there), str(own), blobs.put(archive.read(str(number)), str(kind)))
                for number, (there, own, kind) in enumerate(listed)
            ]
    except (zipfile.BadZipFile, KeyError, TypeError) as reason:
        raise ValueError(f"the files of the frame cannot be read: {reason}") from None
