"""Files on the device that submitted the job, inside the folders that its owner allows.

A path in a script always means that device, so all of these activities run there (`local`). To work on a file
elsewhere, read it into a blob, which travels. A relative path starts at the first allowed folder. Returned paths are
relative to it, with `/` between their parts, on every system. Links are followed, but never out of the folders.
"""

from __future__ import annotations

import fnmatch
import hashlib
import os
import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from functools import lru_cache
from itertools import pairwise
from pathlib import Path

from meshwit.blob import size_text
from meshwit.plugins import moved_files
from meshwit.plugins.annotations import Blob, Bool, DateTime, Long, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.natural_order import by_number
from meshwit.plugins.owned_files import composed, existing_file, found_path, inside, media_type_of, save
from meshwit.plugins.text import TEXT_BYTES_MAX, decode_text
from meshwit.written_files import WrittenFiles

FOUND_MAX = 100_000
"""Files that one pattern may match."""
LOOKED_AT_MAX = 1_000_000
"""Names that one pattern may examine."""
CHOICES_MAX = 1000
"""Texts that the `{a,b}` in one part of a pattern may stand for."""
READ_BYTES = 1 << 16
"""Bytes that are hashed at a time: more are slower for small files, and no faster for large ones."""
_CHOICE = re.compile(r"\{([^{}]*,[^{}]*)\}")
HASHES = ("sha256", "sha512", "sha1", "md5", "blake2b", "blake2s", "sha3_256")


class Files(Controller):
    """Files of the device that submitted the job."""

    @activity(local=True, volatile=True)
    def Glob(self, context: Context, pattern: String) -> StringCollection:
        """The paths of all files that match a pattern such as `photos/**/*.jpg`, in order.

        `*` matches any part of a name, `?` one character, `[a-z]` one of several, `{jpg,png}` one of these texts, `**`
        any number of folders. Names that begin with a dot match only if the pattern has the dot; names that are not
        Unicode never match. Fails for more than 100,000 files.
        """
        root, walk = inside(context, "."), _Walk(context)
        paths = _all_matches(walk, root, pattern)
        for hint in _hints(pattern, root, paths, walk.in_other_case):  # each may be right, and may be a slip
            print(hint)
        for reason, passed in walk.passed.items():
            first, *others = sorted({path.relative_to(root).as_posix() for path in passed})
            print(f'"{pattern}" leaves out {first}{f" and {len(others):,} more" if others else ""}: {reason}')
        return paths

    @activity(local=True, volatile=True)
    def Read(self, context: Context, path: String) -> Blob:
        """The content of a file as a blob; the name determines its media type."""
        file = existing_file(context, path)
        return context.blobs.put_file(file, media_type_of(file.name), path)

    @activity(local=True, volatile=True)
    def ReadText(self, context: Context, path: String, encoding: String = "utf-8") -> String:
        """The content of a file of at most 256 MB as a text.

        A byte-order mark in the file counts more than `encoding`, except for "latin-1", which takes each byte as a
        character. Of several encodings, as in "utf-8, windows-1252", the first that fits is taken.
        """
        file = existing_file(context, path)
        size = file.stat().st_size
        if size > TEXT_BYTES_MAX:
            raise ValueError(
                f"{path} has {size_text(size)}, more than a String holds: use Files.Read, which has no limit"
            )
        return decode_text(file.read_bytes(), encoding, path)

    @activity(local=True, effect=True)
    def Write(self, context: Context, path: String, blob: Blob) -> String:
        """Writes a blob to a file and returns its path. Creates folders, and replaces an existing file as a whole."""
        named = media_type_of(path)
        if named != blob.media_type and named.startswith("image/") and blob.media_type.startswith("image/"):
            print(f'"{path}" holds {blob.media_type} in spite of its name: `Image.Save` converts a picture')
        return save(context, path, blob)

    @activity(local=True, effect=True)
    def WriteText(self, context: Context, path: String, text: String, encoding: String = "utf-8") -> String:
        """Writes a text to a file and returns its path. Creates folders, and replaces an existing file as a whole."""
        try:
            data = text.encode(encoding)
        except LookupError:
            raise ValueError(f'"{encoding}" is not a text encoding: there are "utf-8", "latin-1" and others') from None
        except UnicodeError as reason:
            raise ValueError(f"the text cannot be written in {encoding}: {reason}") from None
        return save(context, path, data)

    @activity(local=True, effect=True)
    def Copy(self, context: Context, path: String, target: String) -> String:
        """Copies a file, with its times, and returns the path of the copy.

        A target that ends with `/`, or is a folder, gets a file of the same name. Folders are created. Fails if such a
        file is there already.
        """
        return moved_files.copy(context, path, target)

    @activity(local=True, effect=True)
    def Move(self, context: Context, path: String, target: String) -> String:
        """Moves or renames a file and returns its new path; the target is as for `Files.Copy`, and never replaced."""
        return moved_files.move(context, path, target)

    @activity(local=True, effect=True)
    def Delete(self, context: Context, path: String) -> None:
        """Deletes a file for good; folders and links are refused."""
        moved_files.delete(context, path)

    @activity(local=True, volatile=True)
    def Changed(self, context: Context, path: String) -> DateTime:
        """When a file was last written, in the time of this device."""
        return datetime.fromtimestamp(int(existing_file(context, path).stat().st_mtime))

    @activity(local=True, volatile=True)
    def Hash(self, context: Context, path: String, algorithm: String = "sha256") -> String:
        """The hash of a file's content in hex digits: sha256, sha512, sha1, md5, blake2b, blake2s or sha3_256."""
        if algorithm not in HASHES:
            raise ValueError(f'there is no hash "{algorithm}" here: there are {", ".join(HASHES)}')
        found = hashlib.new(algorithm)
        with existing_file(context, path).open("rb", buffering=0) as file:
            while part := file.read(READ_BYTES):
                found.update(part)
        return found.hexdigest()

    @activity(local=True, volatile=True)
    def Size(self, context: Context, path: String) -> Long:
        """The size of a file in bytes."""
        return existing_file(context, path).stat().st_size

    @activity(local=True, volatile=True)
    def Exists(self, context: Context, path: String) -> Bool:
        """True if there is a file or folder of that name."""
        return found_path(context, path).exists()

    @activity(inline=True)
    def Name(self, path: String) -> String:
        """The last part of a path: `cat.jpg` for `photos/cat.jpg`."""
        return re.split(r"[/\\]", path.rstrip("/\\"))[-1]


def matching_files(context: Context, pattern: str) -> list[str]:
    """As `Files.Glob`, without its notes. Raises ValueError and OSError."""
    return _all_matches(_Walk(context), inside(context, "."), pattern)


def _all_matches(walk: _Walk, root: Path, pattern: str) -> list[str]:
    found: set[str] = set()
    for one in _paths_in(pattern):
        parts = _pattern_parts(one)
        if parts[0] == "~" and not (root / "~").exists():
            raise ValueError(f'"{pattern}": `~` means nothing here, write the path from the folder {root} on')
        for path in walk.matches(root, parts):
            if len(found) >= FOUND_MAX:
                raise ValueError(f'"{pattern}" matches more than {FOUND_MAX:,} files: make it narrower')
            found.add(path.relative_to(root).as_posix())
    return sorted(found)


def _paths_in(pattern: str) -> list[str]:
    """The pattern, once for each choice of a `{a/b,c/d}`, which spans folders. Raises ValueError."""
    braces = next((each for each in _CHOICE.finditer(pattern) if "/" in each[1]), None)
    if braces is None:
        return [pattern]
    head, tail = pattern[: braces.start()], pattern[braces.end() :]
    found = [each for choice in braces[1].split(",") for each in _paths_in(f"{head}{choice}{tail}")]
    if len(found) > CHOICES_MAX:
        raise ValueError(f'"{pattern}" has more than {CHOICES_MAX} choices')
    return found


def _hints(pattern: str, root: Path, paths: list[str], in_other_case: list[str]) -> Iterator[str]:
    if not paths and pattern and (root / pattern).is_dir():
        yield f'"{pattern}" is a folder: write "{pattern.rstrip("/")}/*" for its files'
    elif not paths and "\\" in pattern:
        yield f'no file matches "{pattern}" in {root}: write "{pattern.replace(chr(92), "/")}"'
    elif not paths:
        yield f'no file matches "{pattern}" in {root}'
    results = list(WrittenFiles().among(root / path for path in paths))
    if results:
        first = results[0].relative_to(root).as_posix()
        more = f" and {len(results) - 1:,} more" if len(results) > 1 else ""
        yield f'"{pattern}" also matches what an earlier run wrote, {first}{more}: name the folder of your own files'
    if in_other_case:
        first = in_other_case[0]
        yield (
            f'"{pattern}" leaves out {len(in_other_case):,} that differ in upper and lower case, such as {first}: '
            "`*.{jpg,JPG}` matches both"
        )
    late = next((pair for pair in pairwise(paths) if by_number(pair[0]) > by_number(pair[1])), None)
    if late is not None:
        yield (
            f"paths are in the order of their letters: {late[0]} comes before {late[1]}; "
            "Transform.Sort(path in paths) => String(path) sorts them by number"
        )


def _pattern_parts(pattern: str) -> list[str]:
    parts = [part for part in pattern.replace(os.sep, "/").split("/") if part not in ("", ".")]
    if not parts or ".." in parts or pattern.startswith("/") or Path(pattern).is_absolute():
        raise ValueError(f'the pattern "{pattern}" must be relative to the first allowed folder, without `..`')
    # `**/**` matches the same as `**`, but would visit each folder many times.
    single = [part for part, after in zip(parts, [*parts[1:], ""], strict=True) if (part, after) != ("**", "**")]
    return [*single, "*"] if single[-1] == "**" else single


@lru_cache(maxsize=64)
def _choices(part: str) -> tuple[str, ...]:
    """The part of a pattern with each choice of its `{a,b}`, and as it is: names may have braces. Raises ValueError."""
    found = [part]
    pending = [part]
    while pending:
        one = pending.pop()
        braces = _CHOICE.search(one)
        if braces is None:
            found.append(one)
            continue
        pending += [one[: braces.start()] + choice + one[braces.end() :] for choice in braces[1].split(",")]
        if len(pending) + len(found) > CHOICES_MAX:
            raise ValueError(f'"{part}" has more than {CHOICES_MAX} choices')
    return tuple(dict.fromkeys(found))


def _matches(name: str, choices: tuple[str, ...]) -> bool:
    """True if a name matches, or equals one of the choices: names may have brackets."""
    name = composed(name)
    return any(
        (fnmatch.fnmatchcase(name, one) or name == one) and (one.startswith(".") or not name.startswith("."))
        for one in choices
    )


def _is_folder(entry: os.DirEntry[str], *, follow: bool = True) -> bool:
    try:
        return entry.is_dir(follow_symlinks=follow)
    except OSError:  # a link to itself
        return False


def _is_file(entry: os.DirEntry[str]) -> bool:
    try:
        return entry.is_file()
    except OSError:
        return False


def _is_text(name: str) -> bool:
    """True if a name can be a String; on Linux it may be any bytes."""
    try:
        name.encode()
    except UnicodeEncodeError:
        return False
    return True


class _Walk:
    """One search, which counts the names it examines and skips links out of the allowed folders.

    Attributes:
        in_other_case: names of files that match but for upper and lower case.
        passed: folders and links that may hold matches and were not entered, by the reason.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._looked_at = 0
        self.in_other_case: list[str] = []
        self.passed: defaultdict[str, list[Path]] = defaultdict(list)

    def matches(self, folder: Path, parts: list[str]) -> Iterator[Path]:
        """The files below `folder` that match the parts of a pattern; `**` does not follow links to folders."""
        part, rest = parts[0], parts[1:]
        if part == "**":
            yield from self.matches(folder, rest)
            for entry in self._entries(folder, "*"):
                if _is_folder(entry, follow=False):
                    yield from self.matches(Path(entry.path), parts)
                elif entry.is_symlink() and _is_folder(entry):
                    self.passed["`**` follows no links to folders"].append(Path(entry.path))
            return
        for entry in self._entries(folder, part, is_last=not rest):
            if rest:
                if _is_folder(entry) and self._isinside(entry):
                    yield from self.matches(Path(entry.path), rest)
            elif _is_file(entry) and self._isinside(entry):
                yield Path(entry.path)

    def _entries(self, folder: Path, part: str, *, is_last: bool = False) -> list[os.DirEntry[str]]:
        try:
            with os.scandir(folder) as listing:
                entries = list(listing)
        except OSError as reason:
            self.passed[f"it cannot be read ({reason.strerror})"].append(folder)
            return []
        self._looked_at += len(entries)
        if self._looked_at > LOOKED_AT_MAX:
            raise ValueError(f"the pattern examines more than {LOOKED_AT_MAX:,} names: make it narrower")
        choices = _choices(composed(part))
        found = [entry for entry in entries if _is_text(entry.name) and _matches(entry.name, choices)]
        if is_last and len(found) < len(entries):
            small, known = tuple(one.casefold() for one in choices), {entry.name for entry in found}
            others = (each.name for each in entries if each.name not in known and _is_text(each.name))
            self.in_other_case += [name for name in others if _matches(name.casefold(), small)]
        return found

    def _isinside(self, entry: os.DirEntry[str]) -> bool:
        if not entry.is_symlink():
            return True
        try:
            self._context.inside_roots(entry.path)
        except OSError:
            self.passed["it links to a place outside of the allowed folders"].append(Path(entry.path))
            return False
        return True
