"""How long the kernel may keep the names of software, and how it is made to look them up again."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.fuse import EXPIRES_MINOR, FuseConnection

SOFTWARE_CURRENT_S: Final = 30.0
"""Within a job, the software is compared with the caller's this often."""
DROP_VARIABLE: Final = "MESHWIT_FILE_VIEW_DROP"
"""Set to behave as on Linux before 6.2."""


def can_expire(connection: FuseConnection) -> bool:
    """Whether a name can expire while the kernel keeps its pages and the mounts below it."""
    return connection.minor >= EXPIRES_MINOR and not os.environ.get(DROP_VARIABLE)
