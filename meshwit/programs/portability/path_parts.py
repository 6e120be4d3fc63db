"""Splits the inputs of a command as paths of the caller's system, whichever device builds the command. Core."""

import ntpath
import posixpath
import re


def take_part(modifier: str, value: str, system: str) -> str:
    """Return what `{}`, `{.}`, `{/}`, `{//}` or `{/.}` makes of a value. `system` is the caller's value of `os`."""
    paths, separators = (ntpath, "/\\") if system == "windows" else (posixpath, "/")
    if modifier == "//":
        drive, rest = paths.splitdrive(value)
        return str(drive + paths.dirname(rest.rstrip(separators) or rest) or ".")
    if modifier.startswith("/"):
        value = paths.basename(value)
    return re.sub(rf"\.[^{re.escape(separators)}.]*\Z", "", value) if modifier.endswith(".") else value
