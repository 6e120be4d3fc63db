"""File access for scripts: confined to the folders that the owner allows, with atomic writes."""

import os
import re
import shutil
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

from meshwit.blob import Blob
from meshwit.files.access_log import FileAccess
from meshwit.files.atomic_write import open_atomically
from meshwit.files.file_authors import FileAuthors
from meshwit.files.media_types import media_type_of
from meshwit.files.overwrite_protection import FileStore, Replaced, checksum_of, has_content, name_aside, name_original
from meshwit.files.received_files import sent_content
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context, copy_sent_file, find_job_files

type Spare = Callable[[Path, Replaced], bool]
"""Handles a file that is about to be overwritten; True if it has reported what happens to it."""


def sidecar_of(file: Path) -> str:
    """The name of the `.xmp` file in which a program keeps the ratings and edits of this one; empty without one."""
    names = (f"{stem}{ending}" for stem in (file.name, file.stem) for ending in (".xmp", ".XMP"))
    is_one = file.suffix.lower() == ".xmp"
    return "" if is_one else next((each for each in names if os.path.exists(file.with_name(each))), "")


def resolve_inside(context: Context, path: str) -> Path:
    """The absolute path, after following links. Raises PermissionError outside the roots, ValueError for a bad path."""
    if not path or "\0" in path:
        raise ValueError("the path is empty" if not path else "the path has a NUL character")
    if path.startswith("~/") and not (context.roots and (context.roots[0] / "~").exists()):
        raise ValueError(f'"{path}": `~` is not expanded here, write the path relative to the job\'s folder')
    try:
        return context.resolve(path)
    except PermissionError:
        raise
    except OSError as reason:
        raise ValueError(f'"{path}" is not a valid path: {reason}') from None


def compose_unicode(name: str) -> str:
    """Compose characters such as `ä`, which Macs store in an identical-looking decomposed form."""
    return name if name.isascii() else unicodedata.normalize("NFC", name)


def find_path(context: Context, path: str) -> Path:
    """Resolve a script's path, even if a Mac normalized its name differently. Raises PermissionError."""
    place = resolve_inside(context, path)
    if path.isascii() or place.exists():
        return place
    found = Path(place.anchor)
    for part in place.parts[1:]:
        if not (found / part).exists() and found.is_dir():
            part = next((name for name in os.listdir(found) if compose_unicode(name) == compose_unicode(part)), part)
        found /= part
    return resolve_inside(context, str(found))


def existing_file(context: Context, path: str, access: FileAccess = FileAccess.READ) -> Path:
    """Find the regular file that a script names, and record the access. Pipes and devices are refused.

    Raises:
        PermissionError: outside the roots.
        ValueError: not a regular file.
        FileNotFoundError: there is none.
    """
    if context.sent_files is not None:
        return copy_sent_file(context, path)
    file = find_path(context, path)
    if file.is_file():
        context.record(access, file)
        return file
    if file.exists():
        raise ValueError(f'"{path}" is a {"folder" if file.is_dir() else "device"}, not a file')
    if re.match(r"\w{2,}://", path):
        raise FileNotFoundError(f'"{path}" is a URL, and only files are read: download it into the job\'s folder')
    raise FileNotFoundError(f'there is no file "{path}" ({file})')


def read_small(context: Context, path: str, bytes_max: int) -> bytes | Path:
    """The content of a file, or as `existing_file` if it has more than `bytes_max`."""
    if context.sent_files is not None and isinstance(content := sent_content(context.sent_files, path), bytes):
        context.record(FileAccess.READ, path)
        return content
    if (plain := context.plain_file(path)) is not None and plain[1] <= bytes_max:
        context.record(FileAccess.READ, path)
        with open(plain[0], "rb", buffering=0) as opened:
            return opened.readall()
    file = existing_file(context, path)
    return file.read_bytes() if file.stat().st_size <= bytes_max else file


def write_file(context: Context, path: str, fill: Callable[[BinaryIO], object]) -> str:
    """Writes a file whole or not at all, and creates its folder. Returns its path relative to the first root.

    Raises:
        PermissionError: outside the roots.
        ValueError: the path names a folder.
        OSError: the path leads through a file, or the disk refuses it. An existing file stays as it was.
    """
    file = resolve_inside(context, path)
    if path.endswith(("/", context.separator)) or file.is_dir():
        raise ValueError(f'"{path}" is a folder: the name of a file is needed')
    make_folder(context, path, file)
    try:
        with open_atomically(file, durable=True, rename=find_job_files(context).place) as out:
            fill(out)
    except OSError as reason:
        raise OSError(reason.errno, f'"{path}" cannot be written: {reason.strerror}') from None
    context.record(FileAccess.WRITE, file)
    return shown_path(context, file)


def make_folder(context: Context, path: str, file: Path) -> None:
    """Creates the folder of a file that a script names. Raises OSError."""
    try:
        find_job_files(context).make_folder(file.parent)
    except FileExistsError, NotADirectoryError:
        raise OSError(f'"{path}" leads through a file, not a folder') from None


def shown_path(context: Context, file: Path) -> str:
    """A file's path as scripts see it: relative to the first root if it is inside it."""
    first = context.roots[0]
    return (file.relative_to(first) if file.is_relative_to(first) else file).as_posix()


def save(context: Context, path: str, content: Blob | bytes, spare: Spare = lambda _file, _replaced: False) -> str:
    """Write a blob or bytes with `write_file`, and warn if that replaces a user's work.

    An image or video edited since a script wrote it is renamed first. Text files and tables are not: scripts update
    these, and a second copy in a folder would be counted twice.

    The file of a job that began later stays, and the content is saved beside it. But a script that updates files may
    have built on that version. It yields only images and videos, to later runs of itself.
    """
    file, start = resolve_inside(context, path), context.start
    if (author := context.author) and author.is_conflict(file.name):
        return _write(context, path, content)
    store, authors, checksum = FileStore(), FileAuthors(), checksum_of(content)
    replaced = store.classify(file, checksum, start)
    # A change without a record does not count as newer: any of the job's own activities may have made it.
    if start and author and (replaced is Replaced.LATER or authors.is_newer(file, author)):
        if replaced is Replaced.NOTHING and has_content(file, content):  # it must remain the newer job's file
            context.record(FileAccess.WRITE, file)
            return shown_path(context, file)
        later = "run of this script" if replaced is Replaced.LATER else "job"
        origin = f'"{path}" is the result of a later {later}'
        if not start.updates_files or (replaced is Replaced.LATER and _is_image_or_video(file)):
            shown = _write(context, str(other := author.name_conflict(file)), content)
            warn("newer-result", f'{origin}, and stays; this job\'s version is saved as "{other.name}"')
            return shown
        warn("newer-result", f"{origin}, and is replaced; `meshwit undo` can restore it")
        replaced = Replaced.RESULT
    if replaced is not Replaced.NOTHING and spare(file, replaced):
        replaced = Replaced.NOTHING
    elif replaced is Replaced.CHANGED and _is_image_or_video(file):
        warn("file-kept", f'"{path}" was changed since a script wrote it: it is kept as "{move_aside(context, file)}"')
        replaced = Replaced.NOTHING
    shown = _write(context, path, content)
    store.record_saved(file, checksum, start)
    if author:
        authors.record(file, author)
    if replaced is Replaced.CHANGED:
        warn("file-replaced", f'"{path}" was changed since a script wrote it, and is replaced')
    elif replaced is Replaced.UNKNOWN:
        warn("file-replaced", f'"{path}" already existed, and is replaced')
    return shown


def _is_image_or_video(file: Path) -> bool:
    return media_type_of(file.name).startswith(("image/", "video/"))


def move_aside(context: Context, file: Path, choose_name: Callable[[Path], Path] = name_aside) -> str:
    """Rename a user's file that is about to be replaced, and return its new name. Raises OSError."""
    find_job_files(context).move(file, other := choose_name(file))
    context.record(FileAccess.SET_ASIDE, other)
    return other.name


def preserve_camera_file(context: Context, file: Path, path: str, kind: str, *, is_other: bool, keeps: bool) -> None:
    """Rename a camera's photo or video before it is replaced, with a warning. Raises OSError.

    Args:
        kind: `photo` or `video`.
        is_other: the new content was not made of it.
        keeps: False only warns that it is replaced.
    """
    what = f"another {kind}" if is_other else f"the original of this {kind}"
    if keeps:
        kept = move_aside(context, file, name_aside if is_other else name_original)
        warn("file-kept", f'"{path}" was {what}: it is kept as "{kept}"')
    else:
        warn("file-replaced", f'"{path}" was {what}, and is replaced')


def _write(context: Context, path: str, content: Blob | bytes) -> str:
    if isinstance(content, bytes):
        return write_file(context, path, lambda file: file.write(content))
    with content.open() as source:
        return write_file(context, path, lambda file: shutil.copyfileobj(source, file, 1 << 20))
