"""Replaces the path of a folder's copy by that of the original, in each way in which programs write paths.

A replacement keeps the style that it finds, so JSON stays valid. It depends on the text alone, so output that is
replaced piece by piece equals output that is replaced as a whole.
"""

import contextlib
import json
import locale
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from meshwit.lazy import lazy_module

_urls = lazy_module("urllib.parse")

TAIL_BYTES_MAX: Final = 4096
"""The part of a path below the root that is examined. More would delay live output that has no line ends."""
_DRIVE: Final = re.compile(r"[A-Za-z]:")
_NOT_IN_NAMES: Final = rb'"<>|*?:\x00-\x1f'
"""The characters that Windows forbids in a name, besides separators."""
_NAME: Final = rb"[^\\/%s]*[^\\/ %s]" % (_NOT_IN_NAMES, _NOT_IN_NAMES)
_PATH_END: Final = re.compile(rb"[%s]" % _NOT_IN_NAMES)


class _Spelling(NamedTuple):
    """`real` replaces the root. With a `tail`, the separators in the rest of the path become `/`."""

    real: bytes
    separator: bytes
    tail: re.Pattern[bytes] | None


class CopyPaths:
    """The spellings of one copy's root.

    Args:
        root: the folder that corresponds to the root of the caller's disk.
        real_root: the caller's drive or share; empty if its system has none.
        further_drives: other drives of the caller; see `name_further_root`.
    """

    def __init__(self, root: bytes, real_root: bytes, *further_drives: bytes) -> None:
        self._spellings: dict[bytes, _Spelling] = {}
        further = ((name_further_root(root, index), drive) for index, drive in enumerate(further_drives))
        for pair in ((root, real_root), *further):
            plain, real = (path.decode(errors="surrogateescape") for path in pair)
            for spelled, spelling in _list_spellings(plain, real):
                self._spellings.setdefault(spelled, spelling)
        longest_first = sorted(self._spellings, key=len, reverse=True)
        self._pattern, self._longest = re.compile(b"|".join(map(re.escape, longest_first))), len(longest_first[0])

    def replace(self, text: bytes) -> bytes:
        """Return the text with the caller's paths."""
        parts, done = [], 0
        found = list(self._pattern.finditer(text))
        for match, limit in zip(found, [*(each.start() for each in found[1:]), len(text)], strict=False):
            real, separator, tail = self._spellings[match[0]]
            below = tail.match(text, match.end(), min(limit, match.end() + TAIL_BYTES_MAX)) if tail else None
            is_alone = not (real or text.startswith(separator, match.end()))
            parts += [text[done : match.start()], b"/" if is_alone else real]
            parts += [below[0].replace(separator, b"/")] if below else []
            done = below.end() if below else match.end()
        return b"".join([*parts, text[done:]])

    def count_settled(self, text: bytes) -> int:
        """Return how many bytes at the start of a text are replaced in the same way, whatever follows it."""
        starts = range(max(0, len(text) - self._longest), len(text) + 1)
        settled = next(at for at in starts if any(spelled.startswith(text[at:]) for spelled in self._spellings))
        for match in reversed(list(self._pattern.finditer(text))):
            _, separator, tail = self._spellings[match[0]]
            after = text[match.end() : min(settled, match.end() + TAIL_BYTES_MAX)]
            if tail:
                is_open = len(after) < TAIL_BYTES_MAX and not _PATH_END.search(after)
            else:
                is_open = after != separator and separator.startswith(after)
            if is_open:
                settled = min(settled, match.start())
        return settled


find_copy_paths: Final = lru_cache(16)(CopyPaths)


def name_further_root(root: bytes, index: int) -> bytes:
    """Return the folder that corresponds to another drive than that of the job's folder."""
    return b"%s-%d" % (root, index + 1)


def _list_spellings(root: str, real: str) -> Iterator[tuple[bytes, _Spelling]]:
    for spelled, replacement, separator in _list_styles(root, real):
        escaped = re.escape(separator.encode())
        has_tail = separator.endswith("\\") and not real
        tail = re.compile(rb"(?:%s%s)*(?:%s)?" % (escaped, _NAME, escaped)) if has_tail else None
        # Windows ignores case. Programs write the drive's letter or the whole path in lower case.
        for cased in (spelled, spelled[0].lower() + spelled[1:], spelled.lower()) if "\\" in root else (spelled,):
            for encoded, new in zip(_encode(cased), _encode(replacement), strict=True):
                if encoded and new is not None:
                    yield encoded, _Spelling(new, separator.encode(), tail)


def _list_styles(root: str, real: str) -> Iterator[tuple[str, str, str]]:
    """Yield the root, its replacement and the separator, for each style of path."""
    is_windows = "\\" in root
    slashed, real_slashed = root.replace("\\", "/"), real.replace("\\", "/")
    if is_windows:
        yield root, real, "\\"
        yield root.replace("\\", "\\\\"), real.replace("\\", "\\\\"), "\\\\"  # JSON, and literals of many languages
    yield slashed, real_slashed, "/"
    yield slashed.replace("/", "\\/"), real_slashed.replace("/", "\\/"), "\\/"  # the JSON of PHP
    yield _as_url(slashed), _as_url(real_slashed), "/"
    for mount in ("/", "/cygdrive/") if _DRIVE.match(root) else ():  # the shells of Git and Cygwin
        mounted = mount + real[0].lower() if _DRIVE.fullmatch(real) else real_slashed
        yield mount + root[0].lower() + slashed[2:], mounted, "/"


def _as_url(path: str) -> str:
    return "file:" + path if path.startswith("//") else "file://" + ("/" if _DRIVE.match(path) else "") + path


def _encode(path: str) -> Iterator[bytes | None]:
    """Yield a path in UTF-8, with the escapes of JSON and of URLs, and in the default encoding if that has it."""
    yield (plain := path.encode(errors="surrogateescape"))
    yield "".join(each if each.isascii() else json.dumps(each)[1:-1] for each in path).encode()
    yield _urls.quote(plain, safe="/\\:").encode()
    local = None
    with contextlib.suppress(UnicodeError, LookupError):
        local = path.encode(locale.getencoding())
    yield local
