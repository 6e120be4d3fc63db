"""The name of this device's time zone."""

import time
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import tzlocal
else:
    tzlocal = lazy_module("tzlocal")


def local_zone() -> str:
    """The IANA name, such as `Europe/Berlin`; empty if the system does not say. May block."""
    try:
        name = tzlocal.get_localzone_name()
    except LookupError, ValueError, OSError:
        name = ""
    return name or ("" if time.timezone or time.daylight else "UTC")
