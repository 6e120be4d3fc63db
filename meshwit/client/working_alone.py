"""Explain to a caller running in-process why the mesh's other devices are not used."""

from __future__ import annotations

import contextlib
import logging
from functools import cache

from meshwit.client.connection.waiting_peers import warn_awaiting_admission
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.peer.system.home import ADDRESS_BOOK_FILE


@cache
def warn_working_alone() -> None:
    """Warn once per process, if the device has met others or is waiting to."""
    warn_awaiting_admission()
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: a user without a home
        if any((folder / ADDRESS_BOOK_FILE).exists() for folder in profile_folders(home_folder())):
            logging.getLogger("meshwit").warning(
                "no peer is running on this device, so the program works alone: `meshwit up` connects it to "
                "the other devices"
            )
