"""Bundle a frame's files into one: the image itself, or an archive if there are several."""

import json
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.blob import Blob, BlobSource
from meshwit.plugins.blender.scene_types import SceneFileValue

ARCHIVE: Final = "application/zip"
_LIST: Final = "files"
"""Member with folder, name and media type of each file; the files are named by their positions."""


class BundledFile(NamedTuple):
    """A `SceneFileValue` inside a bundle."""

    folder: str
    name: str
    media_type: str
    entry: zipfile.ZipInfo


def list_bundle(archive: zipfile.ZipFile) -> list[BundledFile]:
    """The files of a frame. Raises ValueError and BadZipFile."""
    if any(entry.compress_type != zipfile.ZIP_STORED for entry in archive.infolist()):
        raise zipfile.BadZipFile("it is compressed, so it may have any size")
    try:
        return [
            BundledFile(str(folder), str(name), str(media_type), archive.getinfo(str(number)))
            for number, (folder, name, media_type) in enumerate(json.loads(archive.read(_LIST)))
        ]
    except (KeyError, TypeError) as reason:
        raise zipfile.BadZipFile(reason) from None


def bundle_files(files: Sequence[SceneFileValue], blobs: BlobSource, *, named: bool = False) -> Blob:
    """Bundle the files; `named` forces an archive, which keeps their names. Raises OSError."""
    if len(files) == 1 and not named:
        image: Blob = files[0].content
        return image
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder) / "frame.zip"
        with zipfile.ZipFile(target, "w", zipfile.ZIP_STORED, allowZip64=True) as archive:
            archive.writestr(_LIST, json.dumps([[each.folder, each.name, each.content.media_type] for each in files]))
            for number, file in enumerate(files):
                archive.write(file.content.path, str(number))
        return blobs.put_file(target, ARCHIVE)


def unbundle_files(one: Blob, folder: str, name: str, blobs: BlobSource) -> list[SceneFileValue]:
    """Unbundle a frame's files; a bare image gets the given folder and name. Raises ValueError and OSError."""
    if one.media_type != ARCHIVE:
        return [SceneFileValue(folder, name, one)]
    try:
        with zipfile.ZipFile(one.path) as archive:
            return [
                SceneFileValue(file.folder, file.name, blobs.put(archive.read(file.entry), file.media_type))
                for file in list_bundle(archive)
            ]
    except zipfile.BadZipFile as reason:
        raise ValueError(f"the files of the frame cannot be read: {reason}") from None
