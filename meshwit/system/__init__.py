"""Everything that differs between operating systems. Other packages use `SYSTEM` and never test the platform.

`interface` declares the operations; `linux`, `android`, `macos` and `windows` implement them, the first three on top of
`posix`. Every process imports this package, so its modules load libraries lazily. Each can be imported on any system,
and has an assertion that limits type checking to its own.
"""

import sys
from typing import Final

from meshwit.system.interface import OperatingSystem

_current: type[OperatingSystem]
if sys.platform == "win32":
    from meshwit.system.windows import Windows

    _current = Windows
elif sys.platform == "darwin":
    from meshwit.system.macos import MacOS

    _current = MacOS
elif hasattr(sys, "getandroidapilevel"):  # unlike `sys.platform`, tests can imitate it
    from meshwit.system.android import Android

    _current = Android
elif sys.platform == "linux":
    from meshwit.system.linux import Linux

    _current = Linux
else:
    from meshwit.system.posix import Posix

    _current = Posix

SYSTEM: Final = _current()
"""The system that this process runs on."""

__all__ = ["SYSTEM"]
