"""Locate the user's configuration folder. The only definition, light enough for every command to import."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import getpass

    import platformdirs
else:
    getpass, platformdirs = lazy_module("getpass"), lazy_module("platformdirs")

HOME_VARIABLE: Final = "MESHWIT_HOME"
MACHINE_VARIABLE: Final = "MESHWIT_MACHINE"
MACHINE_FILE: Final = "machine"
"""Three lines on the machine that a home belongs to: its name, its id, and `network` or `local` for its disk."""
MEMBERSHIP_FILE: Final = "membership.msgpack"
PERSONS_FILE: Final = "persons.msgpack"
ADDRESS_BOOK_FILE: Final = "address_book"
JOBS_FILE: Final = "jobs.sqlite"
"""These are in a profile's folder while its peer is in a mesh. Files whose names begin with JOBS_FILE belong to it."""
PROMISED_FOLDER: Final = "results"
"""Folder beside it for the files that its jobs refer to."""
SHARES_FILE: Final = "shares.json"
"""A profile's shared dashboard links, which end with its membership."""


def default_folder() -> Path:
    """`MESHWIT_HOME`, or the system's folder for a user's configuration; see `machine_folder`."""
    return machine_folder(next(find_homes()))


def find_homes() -> Iterator[Path]:
    """The folders that may hold this user's keys, also those of other machines. The one in use comes first."""
    if chosen := os.environ.get(HOME_VARIABLE, "").strip():
        yield Path(chosen).expanduser().absolute()
    yield Path(platformdirs.user_config_dir("meshwit", appauthor=False, roaming=False))


def machine_folder(home: Path) -> Path:
    """The home itself, or this machine's folder in it if the home belongs to another machine that shares it.

    Machines that were cloned have one id, so names decide. A name can change, though: on a local disk, the ids must
    differ too.
    """
    try:
        name, machine_id, disk = (home / MACHINE_FILE).read_text(encoding="utf-8").splitlines()
    except OSError, ValueError:
        return home
    if name == (own_name := _machine_name()):
        return home
    has_other_id = bool(machine_id) and SYSTEM.machine_id() not in ("", machine_id)
    is_shared = has_other_id or disk == "network" or SYSTEM.is_on_network(home)
    return home / "machines" / own_name if is_shared else home


def explain_new_identity(folder: Path) -> str:
    """A message if a peer that starts in this `machine_folder` would be a new device beside another's; else empty."""
    if folder.parent.name != "machines" or (folder / "peers").exists():
        return ""
    try:
        owner = (file := folder.parents[1] / MACHINE_FILE).read_text(encoding="utf-8").partition("\n")[0]
    except OSError, ValueError:
        return ""
    return (
        f"{file.parent} belongs to the machine {owner}, so this one starts as a new device and must join its mesh. "
        f"If it is the same machine, stop the peer and delete {file}"
    )


def claim_folder(home: Path) -> Path:
    """Tie a home to this machine, unless it belongs to another. Returns `machine_folder`.

    A folder that cannot be written stays as it is.
    """
    if (folder := machine_folder(home)) != home:
        return folder
    with contextlib.suppress(OSError):
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        disk = "network" if SYSTEM.is_on_network(home) else "local"
        content, file = f"{_machine_name()}\n{SYSTEM.machine_id()}\n{disk}\n".encode(), home / MACHINE_FILE
        is_claimed = file.exists()
        if machine_folder(home) == home and not (is_claimed and file.read_bytes() == content):
            draft = home / f".{MACHINE_FILE}-{os.urandom(8).hex()}"
            try:
                draft.touch(0o600)
                draft.write_bytes(content)
                if is_claimed or not SYSTEM.rename_exclusive(draft, file):  # machines may start at once
                    draft.replace(file)
            finally:
                draft.unlink(missing_ok=True)
    return machine_folder(home)


def _machine_name() -> str:
    name = os.environ.get(MACHINE_VARIABLE) or SYSTEM.node_name()
    return "".join(letter if letter.isalnum() else "-" for letter in name) or "unnamed"


def account_name() -> str:
    """The name of this process's user account; `owner` if unavailable."""
    try:
        return getpass.getuser()
    except OSError, KeyError, ImportError:
        return "owner"
