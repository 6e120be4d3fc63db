"""Backslashes in a command that was typed on Windows, where they separate folders and a POSIX shell would drop them."""

import os
import re
from typing import Final

from meshwit.named_paths.shell_syntax import quote

_TOKEN: Final = re.compile(r"""(?s)'[^']*'|"(?:\\.|[^"\\])*"|(?:\\['";&|<>()]|[^\s'";&|<>()])+""")
_PATH: Final = re.compile(r"(?s)(?P<option>(?:[\w-]+=|-[A-Za-z](?=[A-Za-z]:))?)(?P<path>(?P<top>[^\\]*)\\.*)")
_ROOT: Final = re.compile(r"[A-Za-z]:\\|\\\\[\w.-]{2,}\\\w")
_FILE_NAME: Final = re.compile(r"[\w{}./#-]+(\\[\w{][\w{}./#-]*)*\\([\w{}./#*-]+\.\w+|\{[\d/.#]*\})")
_ESCAPE: Final = re.compile(r"""\\([\\'"`$;&|<>()*?#]|$)|\\""")


def with_slashes(word: str) -> str:
    """Write a word with `/`, which every system accepts, if it is a path or an option with one.

    A path starts with a drive, a share or an existing folder, or ends with a file name that has an extension.
    """
    found = _PATH.fullmatch(word)
    if found and (_ROOT.match(found["path"]) or os.path.isdir(found["top"]) or _FILE_NAME.fullmatch(found["path"])):
        return word.replace("\\", "/")
    return word


def keep_backslashes(code: str) -> str:
    """Rewrite shell code so that a backslash outside a path is an escape only before a special character."""
    if "\\" in code and " " in code and os.path.lexists(code):
        return quote(code.replace("\\", "/"))
    return _TOKEN.sub(lambda token: _rewrite(token[0]), code)


def _rewrite(token: str) -> str:
    if token[0] in "'\"":
        return token if re.search(r"""\\["$`]""", token[:-1]) else token[0] + with_slashes(token[1:-1]) + token[-1]
    if not re.search(r"""\\['";&|<>()]""", token):
        token = with_slashes(token)
    return _ESCAPE.sub(lambda escape: escape[0] if escape[1] is not None else "\\\\", token)
