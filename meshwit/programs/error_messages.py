"""Recognizes the error messages of the C library and of bash in every language that this device has installed.

All languages count, since a command can set its own locale. Other encodings than UTF-8 and this process's are missed.
"""

import contextlib
import glob
import os
import re
import struct
from functools import cache
from typing import Final

from meshwit.lazy import lazy_module

_gettext = lazy_module("gettext")

_CATALOG_FOLDERS: Final = ("/usr/share/locale", "/usr/share/locale-langpack")
_REFUSALS: Final = (
    "Operation not permitted",
    "Operation not supported",
    "Function not implemented",
    "Inappropriate ioctl for device",
)
"""What a program gets in a view for a call that needs a privilege or a feature of the real disk."""
_SETS_OWNER: Final = rb"ownership|^(?:cp|install|mv|tar): "
"""In a view, any other owner than the caller is an invalid argument."""
_MESSAGES: Final = {"libc": (*_REFUSALS, "Invalid argument", "Permission denied"), "bash": ("%s: command not found",)}


def build_pattern(message: str, domain: str = "libc") -> bytes:
    """Return a regular expression for one of the `_MESSAGES` in any language."""
    return b"(?:%s)" % b"|".join(map(re.escape, sorted(_read_translations(domain)[message], reverse=True)))


def find_refusal(stderr: bytes) -> str:
    """Return a message that shows that a view may have refused a call. It is empty if there is none."""
    if not stderr:
        return ""
    patterns = *map(build_pattern, _REFUSALS), b"(?:%s).*%s" % (_SETS_OWNER, build_pattern("Invalid argument"))
    found = re.search(b"|".join(patterns), stderr, re.MULTILINE)
    return found[0].decode(errors="replace") if found else ""


@cache
def _read_translations(domain: str) -> dict[str, set[bytes]]:
    found = {message: {message.encode()} for message in _MESSAGES[domain]}
    for folder in _CATALOG_FOLDERS:
        for path in glob.glob(f"{folder}/*/LC_MESSAGES/{domain}.mo"):
            with contextlib.suppress(OSError, ValueError, LookupError, struct.error), open(path, "rb") as file:
                catalog = _gettext.GNUTranslations(file)
                for message, translations in found.items():
                    translations.add((text := catalog.gettext(message) or message).encode())
                    with contextlib.suppress(UnicodeError):
                        translations.add(os.fsencode(text))
    return found
