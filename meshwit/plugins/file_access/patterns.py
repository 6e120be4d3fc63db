"""Find files matching a pattern such as `photos/**/*.jpg`, and warn about skipped ones."""

import fnmatch
import os
import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import groupby, takewhile
from pathlib import Path

from meshwit.files.access_log import FileAccess
from meshwit.files.overwrite_protection import FileStore
from meshwit.files.received_files import UnsentPathError
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import compose_unicode, resolve_inside

FOUND_MAX = 5_000_000
"""Files that one pattern may match."""
LOOKED_AT_MAX = 20_000_000
"""Names that one pattern may examine."""
CHOICES_MAX = 1000
"""Maximum `{a,b}` expansions in one part of a pattern."""
_SAMPLED_PER_FOLDER = 100
_CHOICE = re.compile(r"\{([^{}]*,[^{}]*)\}")
_LITTER = re.compile(r"\.DS_Store|\._.*|\.directory|\.git\w+|\.~lock\..*#")
"""Hidden files that systems and programs leave in folders."""
_DOTTED = "a name that begins with a dot needs one in the pattern"


def glob_files(context: Context, pattern: str) -> list[str]:
    """Implement `Files.Glob`, with its warnings. Raises ValueError and OSError."""
    root, walk = resolve_inside(context, "."), _Walk(context)
    paths = _all_matches(walk, root, pattern)
    context.record(FileAccess.LIST, pattern)
    _warn_about_matches(pattern, root, paths, walk.in_other_case)
    for name in walk.in_two_ways[:1]:
        warn(
            "format-assumed",
            f'"{pattern}" matches "{name}" as it is written, and others as a pattern: `[[]` is a plain `[`',
        )
    for reason, passed in walk.passed.items():
        first, *others = sorted({_readable(_display_path(path, root)) for path in passed})
        warn(
            "files-skipped", f'"{pattern}" leaves out {first}{f" and {len(others):,} more" if others else ""}: {reason}'
        )
    return paths


def matching_files(context: Context, pattern: str) -> list[str]:
    """As `Files.Glob`, without its notes. Raises ValueError and OSError."""
    return _all_matches(_Walk(context), resolve_inside(context, "."), pattern)


def _all_matches(walk: _Walk, root: Path, pattern: str) -> list[str]:
    found: set[str] = set()
    if walk.context.stand_in and re.match(r"[A-Za-z]:[/\\]|[/\\]", pattern) and not Path(pattern).is_absolute():
        raise UnsentPathError(pattern)  # it is absolute on the submitter's system
    for one in _paths_in(pattern.replace(walk.context.separator, "/")):
        written, folder, rest = walk.start_of(one) if Path(one).is_absolute() else ("", root, one)
        prefix, parts = len(os.path.join(folder, "")), _pattern_parts(rest)
        if parts[0] == "~" and not written and not (root / "~").exists():
            raise ValueError(f'"{pattern}": `~` is not expanded here, write the path relative to {root}')
        for path in walk.matches(folder, parts):
            if len(found) >= FOUND_MAX:
                raise ValueError(f'"{pattern}" matches more than {FOUND_MAX:,} files: make it narrower')
            found.add(written + path[prefix:].replace(os.sep, "/"))
    if author := walk.context.author:  # the original path leads to the job's own version
        found = {path for path in found if not author.is_conflict(path)}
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


def _display_path(path: Path, root: Path) -> str:
    return (path.relative_to(root) if path.is_relative_to(root) else path).as_posix()


def _warn_about_matches(pattern: str, root: Path, paths: list[str], in_other_case: list[str]) -> None:
    if not paths:
        warn("no-match", _no_match_message(pattern, root))
    elif missing := _missing_choice(pattern, root):
        warn("no-match", f'"{pattern}" names the folder {missing}, which does not exist')
    store, results = FileStore(), list[Path]()
    for _, group in groupby(paths, lambda path: path.rpartition("/")[0]):
        names = list(group)  # a lookup costs more than listing the file, so large folders are sampled first
        if any(store.list_exported(root / name for name in names[:: 1 + len(names) // _SAMPLED_PER_FOLDER])):
            results += store.list_exported(root / name for name in names)
    if results:
        first = _display_path(results[0], root)
        more = f" and {len(results) - 1:,} more" if len(results) > 1 else ""
        warn("output-as-input", f'"{pattern}" also matches what an earlier run wrote, {first}{more}')
    if in_other_case:
        skipped = f"{len(in_other_case):,} that differ in upper and lower case, such as {in_other_case[0]}"
        warn("files-skipped", f'"{pattern}" leaves out {skipped}: choices such as `{{jpg,JPG}}` match both')


def _no_match_message(pattern: str, root: Path) -> str:
    message = f'no file matches "{pattern}"' + ("" if Path(pattern).is_absolute() else f" in {root}")
    if (root / pattern).is_dir():
        return f'"{pattern}" is a folder: write "{pattern.rstrip("/")}/*" for its files'
    if "\\" in pattern:
        return f'{message}: write "{pattern.replace(chr(92), "/")}"'
    deep = re.sub(r"\*\*(?=[^/*])", "**/*", pattern)
    return message if deep == pattern else f'{message}: "{deep}" looks into all folders'


def _missing_choice(pattern: str, root: Path) -> str:
    """The first of the folders in `{cardA,cardB}/*` that does not exist; else empty."""
    for one in _paths_in(pattern) if _CHOICE.search(pattern) else ():
        if Path(one).is_absolute():
            continue
        folders = "/".join(takewhile(lambda part: not {*part} & {*"*?["}, _pattern_parts(one)[:-1]))
        with suppress(ValueError):  # more choices than anybody types
            for folder in () if os.path.isdir(root / folders) else _expand_braces(folders):
                spellings = folder, unicodedata.normalize("NFD", folder)
                if not _CHOICE.search(folder) and not any(os.path.isdir(root / each) for each in spellings):
                    return folder
    return ""


def _pattern_parts(pattern: str) -> list[str]:
    parts = [part for part in pattern.replace(os.sep, "/").split("/") if part not in ("", ".")]
    if not parts or ".." in parts or pattern.startswith("/") or Path(pattern).is_absolute():
        raise ValueError(
            f'the pattern "{pattern}" must be relative to the first allowed folder, or absolute, without `..`'
        )
    # `**/**` matches the same as `**`, but would visit each folder many times.
    single = [part for part, after in zip(parts, [*parts[1:], ""], strict=True) if (part, after) != ("**", "**")]
    return [*single, "*"] if single[-1] == "**" else single


@lru_cache(maxsize=64)
def _expand_braces(part: str) -> tuple[str, ...]:
    """Expand `{a,b}` in a pattern part, keeping the literal too, since names may contain braces. Raises ValueError."""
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
    return _compile(choices).match(compose_unicode(name)) is not None


@lru_cache(maxsize=64)
def _compile(choices: tuple[str, ...]) -> re.Pattern[str]:
    forms = (
        ("" if one[:1] == "." else r"(?!\.)") + rf"(?:{fnmatch.translate(one)}|{re.escape(one)}\Z)" for one in choices
    )
    return re.compile("|".join(forms))


def _is_hidden_match(name: str, choices: tuple[str, ...]) -> bool:
    """True if only a leading dot keeps a name from matching, and it may be a user's file."""
    return name[0] == "." and not (_LITTER.fullmatch(name) or _matches(name, choices)) and _matches(name[1:], choices)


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


def _readable(name: str) -> str:
    return os.fsencode(name).decode(errors="backslashreplace")


class _Walk:
    """One search, which counts the names it examines and skips links out of the allowed folders.

    Attributes:
        in_other_case: names of files that match but for upper and lower case.
        in_two_ways: names that equal a part of the pattern with brackets, which matches others too.
        passed: files that were left out, and folders and links that may hold matches, by the reason.
    """

    def __init__(self, context: Context) -> None:
        self.context = context
        self._looked_at = 0
        self.in_other_case: list[str] = []
        self.in_two_ways: list[str] = []
        self.passed: defaultdict[str, list[Path]] = defaultdict(list)

    def start_of(self, pattern: str) -> tuple[str, Path, str]:
        """Split an absolute pattern at its first allowed folder: that as written and as it is, and the rest."""
        whole = Path(pattern)
        for parent in reversed(whole.parents):
            with suppress(OSError):
                folder = self.context.resolve(str(parent))
                return parent.as_posix().rstrip("/") + "/", folder, whole.relative_to(parent).as_posix()
        self.context.resolve(pattern)  # names the allowed folders
        raise ValueError(f'"{pattern}" is a folder: write "{pattern.rstrip("/")}/*" for its files')

    def matches(self, folder: Path, parts: list[str]) -> Iterator[str]:
        """The files below `folder` that match the parts of a pattern; `**` does not follow links to folders."""
        part, rest = parts[0], parts[1:]
        if part == "**":
            yield from self.matches(folder, rest)
            for entry in self._entries(folder, "*"):
                if _is_folder(entry, follow=False):
                    yield from self.matches(Path(entry.path), parts)
                elif entry.is_symlink() and _is_folder(entry):
                    self.passed["`**` follows no links to folders"].append(Path(entry.path))
            if rest == ["*"]:  # as for a backup
                for entry in filter(_is_folder, self._entries(folder, ".*")):
                    self.passed[_DOTTED].append(Path(entry.path))
            return
        for entry in self._entries(folder, part, is_last=not rest):
            if rest:
                if _is_folder(entry) and self._is_inside(entry):
                    yield from self.matches(Path(entry.path), rest)
            elif _is_file(entry) and self._is_inside(entry):
                yield entry.path

    def _entries(self, folder: Path, part: str, *, is_last: bool = False) -> list[os.DirEntry[str]]:
        self.context.require_sent(folder)
        try:
            with os.scandir(folder) as listing:
                entries = list(listing)
        except OSError as reason:
            self.passed[f"it cannot be read ({reason.strerror})"].append(folder)
            return []
        self._looked_at += len(entries)
        if self._looked_at > LOOKED_AT_MAX:
            raise ValueError(f"the pattern examines more than {LOOKED_AT_MAX:,} names: make it narrower")
        choices = _expand_braces(compose_unicode(part))
        found = [entry for entry in entries if _is_text(entry.name) and _matches(entry.name, choices)]
        for link in filter(os.DirEntry.is_symlink, found) if self.context.stand_in else ():
            self.context.require_sent(os.path.realpath(link.path))  # it would pass for a broken link
        if "[" in part and len(found) > 1 and any(entry.name == part for entry in found):
            self.in_two_ways.append(part)
        if is_last and len(found) < len(entries):
            small, known = tuple(one.casefold() for one in choices), {entry.name for entry in found}
            others = (each.name for each in entries if each.name not in known and _is_text(each.name))
            self.in_other_case += [name for name in others if _matches(name.casefold(), small)]
        if len(found) < len(entries):
            self._note_unlisted(entries, choices, is_last=is_last)
        return found

    def _note_unlisted(self, entries: list[os.DirEntry[str]], choices: tuple[str, ...], *, is_last: bool) -> None:
        """Record entries skipped only for a leading dot or an undecodable name."""
        for entry in entries:
            if not _is_text(entry.name):
                if _matches(entry.name, choices) and _is_folder(entry) is not is_last:
                    self.passed["its name is not in UTF-8, rename it"].append(Path(entry.path))
            elif is_last and _is_hidden_match(entry.name, choices) and _is_file(entry):
                self.passed[_DOTTED].append(Path(entry.path))

    def _is_inside(self, entry: os.DirEntry[str]) -> bool:
        if not entry.is_symlink():
            return True
        try:
            self.context.resolve(entry.path)
        except OSError:
            self.passed["it links to a place outside of the allowed folders"].append(Path(entry.path))
            return False
        return True
