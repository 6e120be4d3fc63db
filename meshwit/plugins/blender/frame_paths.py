"""Resolve the output paths of rendered frames, and recognize existing frames on a re-render."""

import contextlib
import json
import re
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.plugins.blender.inside.file_names import BLEND_NAME

RECORD: Final = ".meshwit-frames.json"
"""Stored next to the frames: the source of each, by file name. Each line is a JSON object that extends the earlier
ones."""
_ORIGIN: Final = "/"
"""Before a file name in the record, for its `FrameOrigin`."""
_WRITTEN, _REPLACED = "written", "replaced"
"""What a render did with one version of a file, under the key `NAME/VERSION`."""
_FORMATS: Final = (
    "png jpe?g exr tiff? webp bmp tga hdr dpx cin jp2 j2c rgb iris "
    "mp4 m4v mkv mov avi webm mpe?g m2v dvd vob ogv ogg flv dv ts"
)
_IMAGE_NAME: Final = re.compile(rf"[^.].*(\.({'|'.join(_FORMATS.split())})|\d[^.]*)", re.IGNORECASE | re.DOTALL)
"""Image and video file names. Those without an extension have a frame number with no dot after it."""
_DRIVE: Final = re.compile(r"[A-Za-z]:[\\/]")


class FramePaths:
    """Local paths for the files that other devices send.

    Args:
        home: the scene's folder.
        folders: the scene's output folders, the first for frames; `//` is the scene's folder.
        blend: the scene's file name, without `.blend`.
        out: write everything here instead; folders after the first become subfolders.

    Attributes:
        frames: folder for a video's frames, replacing the first.
    """

    def __init__(self, home: Path, folders: Collection[str], out: Path | None = None, blend: str = "") -> None:
        self._home = home
        self._folders = list(folders)
        self._out = out
        self._blend = blend
        self.frames: Path | None = None

    def place(self, folder: str, name: str) -> Path:
        """The path for a file. Raises ValueError if the scene does not write there or it is not an image."""
        parts = PurePosixPath(name.replace("\\", "/").replace(BLEND_NAME, self._blend)).parts
        if folder not in self._folders or not parts or ":" in name or not _IMAGE_NAME.fullmatch(parts[-1]):
            raise ValueError(f"the scene writes no file {name!r} to {folder!r}")
        if any(part.startswith((".", "/")) for part in parts):
            raise ValueError(f"{name!r} leads out of {folder!r}")
        return self._base(folder).joinpath(*parts)

    def list_folders(self) -> list[Path]:
        """The local output folders. Raises ValueError."""
        return list(map(self._base, self._folders))

    def _base(self, folder: str) -> Path:
        plain = folder.replace("\\", "/")
        if self.frames is not None and folder == self._folders[0]:
            return self.frames
        if self._out is not None:
            name = PurePosixPath(plain).name.replace(":", "").strip(".") or "files"
            return self._out if folder == self._folders[0] else self._out / name
        if _DRIVE.match(folder) and not Path(folder).is_absolute():
            raise ValueError(
                f"the scene writes to {folder}, which is not a folder of this system: choose one with --out"
            )
        return self._home / plain[2:] if plain.startswith("//") else Path(folder)


def file_version(path: Path) -> str:
    """Changes when a file is written; empty if there is none."""
    try:
        status = path.stat()
    except OSError:
        return ""
    return f"{status.st_size}-{status.st_mtime_ns}"


def _version_key(path: Path) -> str:
    return f"{path.name}/{file_version(path)}"


class FrameOrigin(NamedTuple):
    """The render that last wrote or kept a file.

    Attributes:
        order: higher for a later request; seconds since 1970, unless clocks disagree.
        scene, size: for messages.
    """

    order: float = 0.0
    scene: str = ""
    size: str = ""


class RenderedFrames:
    """Previously rendered frames in a folder, and their sources.

    Args:
        folder: the frames' folder.
        source: identifies the scene and settings of this run.
    """

    def __init__(self, folder: Path, source: str) -> None:
        self._file = folder / RECORD
        self._source = source
        self._made: dict[str, Any] = {}
        self._last_line = 0, b""
        self.refresh()

    def refresh(self) -> None:
        """Read what other renders have added."""
        start, known = self._last_line
        try:
            with self._file.open("rb") as record:
                record.seek(start)
                if not (data := record.read()).startswith(known):  # the folder was emptied
                    self._made, start = {}, record.seek(0)
                    data = record.read()
        except OSError:
            self._made, self._last_line = {}, (0, b"")
            return
        for line in data.splitlines():
            with contextlib.suppress(ValueError, TypeError):  # a line that was cut off
                self._made |= json.loads(line)
        last = data.rpartition(b"\n")[2]
        self._last_line = start + len(data) - len(last), last

    def is_made(self, path: Path) -> bool:
        """True if the frame exists and was rendered from the same scene and settings."""
        is_restored = self._made.get(_version_key(path)) == _REPLACED  # as by `meshwit undo`
        return self._made.get(path.name) == self._source and path.is_file() and not is_restored

    def knows_version(self, path: Path) -> bool:
        """True if a file has not changed since some render wrote it, or began to replace it."""
        return _version_key(path) in self._made

    def origin(self, name: str) -> FrameOrigin:
        """Where the file of this name came from; empty if that is unknown."""
        try:
            return msgspec.convert(self._made.get(_ORIGIN + name, ()), FrameOrigin)
        except msgspec.ValidationError:
            return FrameOrigin()

    @property
    def latest_order(self) -> float:
        """The highest `FrameOrigin.order` in the folder."""
        return max((self.origin(key[1:]).order for key in self._made if key.startswith(_ORIGIN)), default=0.0)

    def is_superseded(self, path: Path, origin: FrameOrigin) -> bool:
        """True if a later render has written or kept a file."""
        self.refresh()
        return self.origin(path.name).order > origin.order and path.is_file()

    def claim(self, path: Path, origin: FrameOrigin) -> None:
        """Note that a file is about to be replaced. Raises OSError."""
        order = max(origin.order, self.origin(path.name).order) if self.is_made(path) else origin.order
        replaced = {_version_key(path): _REPLACED} if path.exists() else {}
        self._append({path.name: None, _ORIGIN + path.name: origin._replace(order=order), **replaced})

    def keep(self, paths: Iterable[Path], origin: FrameOrigin) -> None:
        """Protect existing frames from earlier renders. Raises OSError."""
        if entries := {_ORIGIN + path.name: origin for path in paths if not self.is_superseded(path, origin)}:
            self._append(entries)

    def made(self, path: Path) -> None:
        """Note a frame. Raises OSError."""
        self._append({path.name: self._source, _version_key(path): _WRITTEN})

    def _append(self, entries: dict[str, Any]) -> None:
        self._made |= entries
        with self._file.open("a", encoding="utf-8") as record:
            record.write(f"\n{json.dumps(entries)}")
