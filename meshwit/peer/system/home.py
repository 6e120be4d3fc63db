"""Locate the user's configuration folder. The only definition, light enough for every command to import."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import getpass

    import platformdirs
else:
    getpass, platformdirs = lazy_module("getpass"), lazy_module("platformdirs")

HOME_VARIABLE: Final = "MESHWIT_HOME"
MEMBERSHIP_FILE: Final = "membership.msgpack"
PERSONS_FILE: Final = "persons.msgpack"
ADDRESS_BOOK_FILE: Final = "address_book"
JOBS_FILE: Final = "jobs.sqlite"
"""These are in a profile's folder while its peer is in a mesh. Files whose names begin with JOBS_FILE belong to it."""
PROMISED_FOLDER: Final = "results"
"""Folder beside it for the files that its jobs refer to."""


def default_folder() -> Path:
    """`MESHWIT_HOME`, or the system's folder for a user's configuration."""
    chosen = os.environ.get(HOME_VARIABLE, "").strip()
    if chosen:
        return Path(chosen).expanduser().absolute()
    return Path(platformdirs.user_config_dir("meshwit", appauthor=False, roaming=False))


def account_name() -> str:
    """The name of this process's user account; `owner` if unavailable."""
    try:
        return getpass.getuser()
    except (OSError, KeyError, ImportError):
        return "owner"
