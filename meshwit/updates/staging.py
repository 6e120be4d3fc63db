"""An update that waits in a folder for its peer.

Later versions call `stage_update` and `update_state` by name, so their names and arguments must stay.
"""

import hashlib
import os
import sys
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.version import __version__

_own_wheel, _versions = lazy_module("meshwit.updates.own_wheel"), lazy_module("packaging.version")

TRIAL_VARIABLE: Final = "MESHWIT_TRIAL_START"
"""If set, `meshwit up` takes no work, and exits as soon as it has started."""
DUE_VARIABLE: Final = "MESHWIT_UPDATE_DUE"
"""A stopping peer sets it to its id, for the restart of its process."""
WAITING, INSTALLING, UPDATED, CURRENT = "waiting", "installing", "updated", "is up to date"
"""The states. Any other text says why the update failed."""


def staging_folder(peer: str) -> Path:
    """The folder for the updates of the peer with this id."""
    return SYSTEM.cache_folder() / "updates" / hashlib.sha256(peer.encode()).hexdigest()[:16]


def update_state(peer: str) -> str:
    """The state of a peer's latest update; empty if there was none."""
    try:
        return (staging_folder(peer) / "state").read_text(encoding="utf-8")
    except OSError:
        return ""


def set_state(peer: str, state: str) -> None:
    """Raises OSError."""
    (part := staging_folder(peer) / "state.part").write_bytes(state.encode(errors="replace"))
    part.replace(part.with_name("state"))


def stage_update(peer: str, version: str, digest: str, data: bytes) -> str:
    """Store a new wheel and the present one, and return the state. Raises OSError."""
    old, new = _own_wheel.own_wheel(), _own_wheel.OwnWheel(version, digest, data)
    if old.digest == digest:
        return CURRENT
    if _versions.Version(__version__) > _versions.Version(version):
        return f"has the newer version {__version__}: run `meshwit update` there"
    if _own_wheel.is_checkout():
        return "runs from a checkout: update it with git"
    if not SYSTEM.can_exec or not os.access(Path(__file__).parents[2], os.W_OK):
        return f"cannot replace its own installation in {sys.prefix}: update it by hand"
    for name, wheel in (("old", old), ("new", new)):
        (folder := staging_folder(peer) / name).mkdir(parents=True, exist_ok=True)
        for earlier in folder.iterdir():
            earlier.unlink()
        (folder / wheel.name).write_bytes(wheel.data)
    set_state(peer, WAITING)
    return WAITING
