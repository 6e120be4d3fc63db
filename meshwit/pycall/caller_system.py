"""The conventions of a Python caller's system, which its calls follow on every device; see `worker.conventions`."""

import locale
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from meshwit.system import SYSTEM
from meshwit.workspace.paths import ignores_case

_ignores_case = lru_cache(64)(ignores_case)


class CallerSystem(NamedTuple):
    """What decides the result of a call besides its code and its files.

    Attributes:
        name: the value of `os` in requirements.
        encoding: what `open` uses by default.
        locale_encoding: what it uses for `encoding="locale"`. The two differ in Python's UTF-8 mode.
        ignores_case: the disk of the caller's folder finds a name in any letter case.
    """

    name: str
    encoding: str
    locale_encoding: str
    ignores_case: bool

    @property
    def is_windows(self) -> bool:
        """Whether paths have backslashes, patterns ignore letter case, and lines end with CRLF."""
        return self.name == "windows"


def describe_system(folder: str) -> CallerSystem:
    """The conventions of this process in a folder."""
    return CallerSystem(
        SYSTEM.name, locale.getpreferredencoding(False), locale.getencoding(), _ignores_case(Path(folder))
    )
