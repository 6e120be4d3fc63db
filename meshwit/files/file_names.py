"""Which names from another device this system can give to a file."""

import os
import re
from typing import Final

_SPECIAL_ON_WINDOWS: Final = re.compile(rb'(?i)[\x00-\x1f\\<>:"|?*]|[. ]$|^(con|prn|aux|nul|com\d|lpt\d)(\.|$)')


def is_valid_name(name: bytes, *, on_windows: bool = os.sep == "\\") -> bool:
    """True if one part of a path names an ordinary entry of its folder. The disk may still refuse it."""
    return not (name in (b"", b".", b"..") or b"\0" in name or (on_windows and _SPECIAL_ON_WINDOWS.search(name)))
