"""Finds the caller's locales that this device lacks, and whether a run can do without them."""

import os
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.programs.messages import RunRequest
from meshwit.system import SYSTEM
from meshwit.system.known_tools import LOCALE_USERS

LOCALE_VARIABLE: Final = re.compile(
    r"LANG|LC_(ALL|CTYPE|COLLATE|MESSAGES|MONETARY|NUMERIC|TIME|ADDRESS|IDENTIFICATION|MEASUREMENT|NAME|PAPER|TELEPHONE)"
)
_UTF_8: Final = re.compile(r"(?i)utf-?8")
_NEUTRAL_LOCALES: Final = ("C.UTF-8", "C.utf8", "UTF-8", "en_US.UTF-8")
"""Stand-ins for a missing locale, best first. Older versions of macOS have only the last two."""


def find_missing_locales(variables: Mapping[str, str]) -> dict[str, str]:
    """The variables that select a locale which this device lacks."""
    names = ["LC_ALL"] if variables.get("LC_ALL") else filter(LOCALE_VARIABLE.fullmatch, variables)
    return {name: variables[name] for name in names if variables[name] and not _has_locale(variables[name])}


_has_locale: Final = lru_cache(64)(SYSTEM.has_locale)


def find_neutral_locale() -> str:
    """The locale that replaces a missing one."""
    return next(filter(_has_locale, _NEUTRAL_LOCALES), "C")


def check_locale(request: RunRequest) -> None:
    """Raise ValueError if the run needs a missing locale. A neutral one has another order and other formats."""
    missing = find_missing_locales({os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()})
    for locale in missing.values():
        words = ShellScanner().feed(os.fsdecode(request.command)).words()
        uses_locale = any(
            word.text.rpartition("/")[2] in LOCALE_USERS.names or "*" in word.pattern.replace("[*]", "")
            for word in words
        )
        if not _UTF_8.search(locale) or (uses_locale and locale not in _NEUTRAL_LOCALES[:-1]):
            raise ValueError(f"the locale {locale} is not installed")
