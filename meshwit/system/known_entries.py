"""The rows of `known_tools`, and how their entries match. Core.

Entries are separated by commas, and may have the wildcards of a shell. That of a tool can limit its options:

    cat                     any options
    rm -f (-r)              -f is required, -r is optional, and no other is allowed
    ffmpeg !-ts_from_file   any options except this one
"""

import fnmatch
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final

from meshwit.lazy import lazy_pattern

_DECORATED_NAME: Final = lazy_pattern(rb"(?:[\w-]+-(?:gnu\w*|musl\w*|linux|eabi|elf)-|gnu)?(.*?)(?:-[\d.]+)?", re.S)
_PLACEHOLDER: Final = lazy_pattern(r"^~|\$(\w+)")


class KnownNames:
    """A row whose entries are patterns for whole names. `meaning` is its text in the manual."""

    def __init__(self, meaning: str, entries: str) -> None:
        self.meaning = meaning
        self.entries = tuple(b" ".join(entry.split()) for entry in entries.encode().split(b","))

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The entries as strings, for a row that has no wildcards."""
        return tuple(map(bytes.decode, self.entries))

    def matches(self, name: bytes) -> bool:
        """Whether any entry matches a name."""
        return self._pattern.match(name) is not None

    @cached_property
    def _pattern(self) -> re.Pattern[bytes]:
        return re.compile("|".join(fnmatch.translate(entry.split()[0].decode()) for entry in self.entries).encode())


class KnownPaths(KnownNames):
    """A row of paths, which may contain `~` and variables. A relative one stands for that name in any folder."""

    def expand(self, variables: Mapping[str, str]) -> Iterator[bytes]:
        """Yield the absolute paths for these variables, except those that need one which is not set."""
        for entry in map(bytes.decode, self.entries):
            if all(variables.get(name or "HOME") for name in _PLACEHOLDER.findall(entry)):
                path = _PLACEHOLDER.sub(lambda found: variables[found[1] or "HOME"], entry)
                if path.startswith("/") or os.path.isabs(path):
                    yield os.fsencode(path)

    def matches(self, name: bytes) -> bool:
        """Whether a path is one of the entries. It is not enough that it is inside one."""
        return self._pattern.search(name) is not None

    @cached_property
    def _pattern(self) -> re.Pattern[bytes]:
        patterns = (re.escape(entry).replace(rb"\*", b"[^/]*") for entry in self.entries)
        return re.compile(rb"(?:^|/)(?:%s)\Z" % b"|".join(patterns))


class KnownTools(KnownNames):
    """A row of programs, by the names that `name_tool` gives."""

    def matches_call(self, name: bytes, arguments: Sequence[bytes]) -> bool:
        """Whether any entry matches a program and its options."""
        if not self.matches(name):
            return False
        options = [word for word in arguments if word.startswith(b"-") and word not in (b"-", b"--")]
        usages = (entry.partition(b" ") for entry in self.entries)
        return any(fnmatch.fnmatchcase(name, tool) and _allows(usage, options) for tool, _, usage in usages)


def name_tool(path: bytes) -> bytes:
    """Return the usual name of a program that is installed as `x86_64-linux-gnu-gcc-12`, or as `gnucp` on Ubuntu."""
    found = _DECORATED_NAME.fullmatch(path.rpartition(b"/")[2])
    assert found is not None
    return b"test" if found[1] == b"[" else found[1]


def _allows(usage: bytes, options: Sequence[bytes]) -> bool:
    if not usage or usage.startswith(b"!"):
        return usage[1:] not in options
    required, _, optional = (part.split() for part in usage.rstrip(b")").partition(b"("))

    def is_known(option: bytes) -> bool:
        return any(fnmatch.fnmatchcase(option, pattern) for pattern in required + optional)

    given: list[bytes] = []
    for option in options:  # any other word is taken for a group of letters, such as `-rf`
        given += [option] if is_known(option) else [b"-%c" % letter for letter in option[1:]]
    return all(map(is_known, given)) and all(
        any(fnmatch.fnmatchcase(option, pattern) for option in given) for pattern in required
    )
