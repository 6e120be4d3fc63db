"""Copy, move and delete files for scripts: regular files only, and never overwriting.

A resumed job may repeat its last calls, so finding their work already done is not an error.
"""

import errno
import filecmp
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PurePath

from meshwit.files.access_log import FileAccess
from meshwit.files.atomic_write import open_atomically
from meshwit.files.media_types import media_type_of
from meshwit.files.overwrite_protection import FileStore
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context, find_job_files
from meshwit.plugins.file_access.paths import (
    compose_unicode,
    existing_file,
    find_path,
    make_folder,
    resolve_inside,
    shown_path,
    sidecar_of,
)
from meshwit.system.file_copies import ignore_refusal


def copy(context: Context, path: str, target: str) -> str:
    """Copy a file with its times, and return the path of the copy. Raises what `move` raises."""
    source = existing_file(context, path)
    there = _place(context, source.name, target)
    if context.led_on and there.is_file() and filecmp.cmp(there, source, shallow=False):
        context.record(FileAccess.ADD, there)
        return shown_path(context, there)
    with _new_file(context, source, target) as file:
        _copy_atomically(context, source, file)
    context.record(FileAccess.ADD, file)
    return shown_path(context, file)


def move(context: Context, path: str, target: str) -> str:
    """Move a file, also to another disk, and return its new path.

    Raises:
        PermissionError: either is outside the roots.
        FileNotFoundError: there is no such file.
        FileExistsError: there is another file at the target.
        ValueError: the path names a folder, a link or a device.
        OSError: the disk refuses it; then nothing has changed.
    """
    source = find_path(context, path)
    if context.led_on:
        find_job_files(context).settle()
    moved = _move(context, path, target)
    context.record(FileAccess.REMOVE, source)
    context.record(FileAccess.ADD, moved)
    return moved


def _move(context: Context, path: str, target: str) -> str:
    there = _place(context, _name_of(context, path), target)
    if context.led_on and there.is_file() and not resolve_inside(context, path).exists():
        warn(
            "already-done",
            f'there is no "{path}", but "{shown_path(context, there)}": taken as moved before the interruption',
        )
        return shown_path(context, there)
    source, files = _own_entry(context, path), find_job_files(context)
    if there.exists() and there.samefile(source):
        is_alike = compose_unicode(there.name).casefold() == compose_unicode(source.name).casefold()
        if is_alike and there.parent.samefile(source.parent):
            typed = _name_of(context, target)  # resolving the target may have given it the case of the existing file
            there = there.with_name(typed) if typed.casefold() == there.name.casefold() else there
            if there.name != source.name:  # `a.JPG` to `a.jpg`
                files.move(source, there)
                return shown_path(context, there)
        elif context.led_on:  # the new name was created, but the old one not yet removed
            files.delete(source)
            return shown_path(context, there)
    with _new_file(context, source, target) as file:
        try:
            files.move(source, file)
        except OSError as reason:
            if reason.errno != errno.EXDEV:
                raise
            _copy_atomically(context, source, file)
            files.delete(source)
    return shown_path(context, file)


def delete(context: Context, path: str) -> None:
    """Delete a file. Raises as `move`."""
    file = find_path(context, path)
    if not context.led_on or resolve_inside(context, path).exists():
        (files := find_job_files(context)).delete(_own_entry(context, path))
        if files.lacks_journal:
            warn("no-undo", f'"{path}" is deleted permanently, since no journal can be written')
    context.record(FileAccess.REMOVE, file)


def _own_entry(context: Context, path: str) -> Path:
    """The file with exactly that name. Links are rejected: their target may be needed or stored elsewhere."""
    name, folder = _name_of(context, path), PurePath(path.replace(context.separator, "/")).parent
    file = existing_file(context, path, FileAccess.CHECK)
    entry = resolve_inside(context, str(folder)) / name
    if entry.is_symlink():
        raise ValueError(f'"{path}" is a link: name the file itself, {file}')
    return entry if entry.exists() else file  # the name may be normalized differently


def _name_of(context: Context, path: str) -> str:
    return PurePath(path.replace(context.separator, "/")).name


def _place(context: Context, name: str, target: str) -> Path:
    """The path of a file of that name at a target, which may be a folder."""
    place = resolve_inside(context, target)
    return place / name if target.endswith(("/", context.separator)) or place.is_dir() else place


@contextmanager
def _new_file(context: Context, source: Path, target: str) -> Iterator[Path]:
    """Provide an unused target path. Another program may still take it, so the block must not overwrite."""
    place = _place(context, source.name, target)
    make_folder(context, target, place)
    if source.suffix and not place.suffix and not place.exists():
        warn(
            "extension-mismatch",
            f'"{target}" is a file now, without the extension {source.suffix}: "{target}/" would be a folder',
        )
    if context.led_on and place.is_file() and not place.stat().st_size and not place.samefile(source):
        place.unlink()  # left by a call that was interrupted
    try:
        if os.path.lexists(place):
            raise FileExistsError
        yield place
    except FileExistsError:
        content = "the same" if place.is_file() and filecmp.cmp(place, source, shallow=False) else "other"
        there = f'the file "{shown_path(context, place)}" already exists'
        raise FileExistsError(f"{there}: it stays as it is, and has {content} content") from None
    kinds = {media_type_of(each.name) for each in (source, place)}
    if len(kinds) > 1 and all(each.startswith("image/") for each in kinds):
        warn(
            "extension-mismatch",
            f'"{shown_path(context, place)}" has another extension, but its format stays: `Image.Save` converts it',
        )
    FileStore().forget(place)
    if (sidecar := sidecar_of(source)) and not sidecar_of(place):
        warn(
            "files-skipped",
            f'"{sidecar}" has the ratings and edits of "{shown_path(context, source)}", and needs a call of its own',
        )


def _copy_atomically(context: Context, source: Path, file: Path) -> None:
    """Copy a file, naming the copy only once it is complete."""

    def name(part: Path, file: Path) -> None:
        with ignore_refusal():
            shutil.copystat(source, part)
        find_job_files(context).place(part, file, may_replace=False)

    with source.open("rb") as content:
        try:
            with open_atomically(file, durable=True, rename=name) as out:
                shutil.copyfileobj(content, out, 1 << 20)
        except OSError as reason:
            raise OSError(reason.errno, f'"{file}" cannot be written: {reason.strerror}') from None
