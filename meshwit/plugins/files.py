"""Files on the device that submitted the job, inside the folders that its owner allows.

A path in a script always means that device, so all of these activities run there (`local`). To work on a file
elsewhere, read it into a blob, which travels. A relative path starts at the first allowed folder. Returned paths are
relative to it, with `/` between their parts, on every system. Links are followed, but never out of the folders.
"""

import hashlib
import posixpath
import re
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from meshwit.blob import size_text
from meshwit.files.access_log import FileAccess
from meshwit.files.media_types import media_type_of
from meshwit.files.overwrite_protection import Replaced
from meshwit.lang.hints.controller_hints import Advice, Given, Hints
from meshwit.lazy import is_installed, lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.annotations import Blob, Bool, DateTime, Long, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access import operations
from meshwit.plugins.file_access.paths import existing_file, find_path, read_small, save
from meshwit.plugins.file_access.patterns import glob_files
from meshwit.plugins.text import TEXT_BYTES_MAX, decode_text

if TYPE_CHECKING:
    from meshwit.plugins.image import overwrite_guard as photos
    from meshwit.plugins.video import overwrite_guard as videos
else:
    photos = lazy_module("meshwit.plugins.image.overwrite_guard")
    videos = lazy_module("meshwit.plugins.video.overwrite_guard")

READ_BYTES = 1 << 16
"""Bytes that are hashed at a time: more are slower for small files, and no faster for large ones."""
HASHES = ("sha256", "sha512", "sha1", "md5", "blake2b", "blake2s", "sha3_256")


def _fix_write(given: Sequence[Given]) -> Advice | None:
    if len(given) != 2 or not given[1].fits("String"):
        return None
    return Advice(
        f"write `Files.WriteText({given[0].text}, {given[1].text})`", "`Files.Write` takes a Blob, not a string"
    )


_HINTS = Hints(
    synonyms={
        "Files.ReadText": "open read readfile readtext readalltext fopen cat",
        "Files.WriteText": "writefile writetext writealltext save",
        "Files.Glob": "listdir readdir ls dir getfiles listfiles",
        "Files.Move": "rename mv movefile",
    },
    advice={
        "to append: `Files.WriteText(path, Files.ReadText(path) + more)`": "appendtext appendalltext appendfile",
        "write `Files.WriteText(path, Json.Text(value))`": "writejson savejson",
    },
    readers={"Blob": "Files.Read", "String": "Files.ReadText"},
    fixes={"Files.Write": _fix_write},
)


class Files(Controller):
    """Files of the device that submitted the job."""

    script_hints = _HINTS

    @activity(local=True, volatile=True, sees_own_files=True)
    def Glob(self, context: Context, pattern: String) -> StringCollection:
        """The sorted paths of all files matching a pattern such as `photos/**/*.jpg`.

        `*` matches any part of a name, `?` one character, `[a-z]` one of a set, `{jpg,png}` one of the alternatives,
        and `**` any number of folders. Names starting with a dot match only if the pattern has the dot; non-Unicode
        names never match. An absolute pattern gives absolute paths. Fails for more than 5,000,000 files.

        Paths are sorted character by character, as in a shell: `f10.png` comes before `f2.png`. For numbered files,
        such as the frames of a video, use `Transform.Sort(Files.Glob("*.png"))`, which compares numbers by value.
        """
        return glob_files(context, pattern)

    @activity(local=True, volatile=True, reads="path")
    def Read(self, context: Context, path: String) -> Blob:
        """The content of a file as a blob; the name determines its media type."""
        file = existing_file(context, path)
        return context.blobs.put_file(file, media_type_of(file.name), path)

    @activity(local=True, volatile=True, reads="path")
    def ReadText(self, context: Context, path: String, encoding: String = "utf-8") -> String:
        """The content of a file of at most 256 MB as a string.

        A byte-order mark overrides `encoding`, except for "latin-1", which reads each byte as a character. Given
        several encodings, as in "utf-8, windows-1252", the first that works is used; these two may also be mixed
        in one file. "auto" reads UTF-8, and otherwise guesses the encoding and names it in a warning. The guess can be
        wrong, especially for a few words, so name the encoding if you know it.
        """
        content = read_small(context, path, TEXT_BYTES_MAX)
        if isinstance(content, Path):
            size = content.stat().st_size
            advice = f"use Files.Read for more than {size_text(TEXT_BYTES_MAX)}"
            raise ValueError(f"{path} has {size_text(size)}, more than a String holds: {advice}")
        return decode_text(content, encoding, path)

    @activity(local=True, effect=True, writes="path", deferrable=True)
    def Write(self, context: Context, path: String, blob: Blob) -> String:
        """Writes a blob to a file and returns its path. Creates folders, and replaces an existing file entirely.

        Photos and videos not written by a script are preserved, as with `Image.Save`. `Files.Copy` never replaces
        one.
        """
        named = media_type_of(path)
        if named != blob.media_type and named.startswith("image/") and blob.media_type.startswith("image/"):
            warn(
                "extension-mismatch",
                f'"{path}" holds {blob.media_type} despite its name: `Image.Save` converts an image',
            )
        return save(context, path, blob, lambda file, was: _preserve_original(context, file, path, blob, was))

    @activity(local=True, effect=True, writes="path", deferrable=True)
    def WriteText(self, context: Context, path: String, text: String, encoding: String = "utf-8") -> String:
        """Writes a string to a file and returns its path. Creates folders, and replaces an existing file entirely."""
        try:
            data = text.encode(encoding)
        except LookupError:
            raise ValueError(
                f'"{encoding}" is not a text encoding: choose from "utf-8", "latin-1" and others'
            ) from None
        except UnicodeError as reason:
            raise ValueError(f"the text cannot be written in {encoding}: {reason}") from None
        return save(context, path, data)

    @activity(local=True, effect=True)
    def Copy(self, context: Context, path: String, target: String) -> String:
        """Copies a file with its timestamps and returns the copy's path.

        If the target is a folder or ends with `/`, the file keeps its name. Creates folders. Fails if the file
        already exists.
        """
        return operations.copy(context, path, target)

    @activity(local=True, effect=True)
    def Move(self, context: Context, path: String, target: String) -> String:
        """Moves or renames a file and returns its new path; the target is as for `Files.Copy`, and never replaced."""
        return operations.move(context, path, target)

    @activity(local=True, effect=True, writes="")
    def Delete(self, context: Context, path: String) -> None:
        """Deletes a file, which `meshwit undo` can restore; folders and links are refused."""
        operations.delete(context, path)

    @activity(local=True, volatile=True, sees_own_files=True)
    def Changed(self, context: Context, path: String) -> DateTime:
        """When a file was last modified, in this device's local time."""
        return datetime.fromtimestamp(int(existing_file(context, path, FileAccess.INSPECT).stat().st_mtime))

    @activity(local=True, volatile=True, reads="path")
    def Hash(self, context: Context, path: String, algorithm: String = "sha256") -> String:
        """The hash of a file's content in hex digits: sha256, sha512, sha1, md5, blake2b, blake2s or sha3_256."""
        if algorithm not in HASHES:
            raise ValueError(f'there is no hash "{algorithm}" here: choose from {", ".join(HASHES)}')
        found = hashlib.new(algorithm)
        with existing_file(context, path, FileAccess.INSPECT).open("rb", buffering=0) as file:
            while part := file.read(READ_BYTES):
                found.update(part)
        return found.hexdigest()

    @activity(local=True, volatile=True, sees_own_files=True)
    def Size(self, context: Context, path: String) -> Long:
        """The size of a file in bytes."""
        return existing_file(context, path, FileAccess.INSPECT).stat().st_size

    @activity(local=True, volatile=True, sees_own_files=True)
    def Exists(self, context: Context, path: String) -> Bool:
        """True if there is a file or folder of that name."""
        file = find_path(context, path)
        context.record(FileAccess.CHECK, file)
        return file.exists()

    @activity(inline=True)
    def Name(self, path: String) -> String:
        """The last part of a path: `cat.jpg` for `photos/cat.jpg`."""
        return re.split(r"[/\\]", path.rstrip("/\\"))[-1]

    @activity(inline=True)
    def Stem(self, path: String) -> String:
        """The name of a file without its last extension: `cat` for `photos/cat.jpg`, `a.csv` for `a.csv.gz`."""
        return posixpath.splitext(self.Name(path))[0]


def _preserve_original(context: Context, file: Path, path: str, blob: Blob, was: Replaced) -> bool:
    """Preserve a camera photo or video, or warn that it is replaced; see `file_access.paths.Spare`."""
    keeps = was is not Replaced.RESULT
    if blob.media_type.startswith("image/"):
        return is_installed("PIL") and photos.preserve_photo(context, file, path, blob, was, keeps=keeps)
    is_video = blob.media_type.startswith("video/") and is_installed("av")
    return is_video and videos.preserve_video(context, file, path, blob, was, keeps=keeps)
