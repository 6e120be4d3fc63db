"""State that a peer saves for its next start, and the id that all peers of one device share.

The files are small and worthless to others; a damaged one counts as missing.
"""

import contextlib
import os
from pathlib import Path
from typing import Annotated, Final

import msgspec

from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.runtime_file import FILE_NAME as CONTROL_FILE
from meshwit.peer.control.runtime_file import profile_folders
from meshwit.peer.control.views import When
from meshwit.peer.mesh.peer_records import ForgottenProfile, decode
from meshwit.peer.trust.certificates import clean_name
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import read_private, save_private
from meshwit.system.sandbox.policy import SandboxLimits

FILE: Final = "peer.json"
DEVICE_FILE: Final = "device"
_DEVICE_BYTES: Final = 10
_FILE_BYTES_MAX: Final = 64 * 1024


class SavedState(msgspec.Struct, frozen=True):
    """The owner's saved startup options, and the port.

    Attributes:
        name: chosen by the owner; empty if unset.
        port: last listening port; 0 if none.
        slots: number of concurrent tasks; None if unset.
        properties: owner-defined capabilities.
        functions: packages whose functions members may call.
        resources: amounts that the owner has declared.
        sandbox, sandbox_limits: see `UpOptions`.
        freed_name: name of a removed member, which this peer now uses without a numeric suffix.
        rests_until: end of `meshwit rest`, in seconds since 1970.
        when: when it works for others.
        public_addresses: where other networks reach it.
        relay_rate: limit for relaying in Mbit/s; None if unset.
        never_works: another spelling of `--when never` in stored files; `load_state` moves it to `when`.
        environments_bytes: see `UpOptions`.
    """

    name: str = ""
    port: int = 0
    slots: int | None = None
    properties: dict[str, str] = {}
    functions: tuple[str, ...] = ()
    freed_name: str = ""
    rests_until: float = 0.0
    when: When = "always"
    resources: dict[str, int] = {}
    sandbox: bool = False
    sandbox_limits: SandboxLimits | None = None
    public_addresses: tuple[tuple[str, int], ...] = ()
    relay_rate: Annotated[float, msgspec.Meta(ge=0)] | None = None
    environments_bytes: int | None = None
    never_works: bool = False

    def completed(self, options: UpOptions) -> UpOptions:
        """Fill unset startup options from the saved ones."""
        return msgspec.structs.replace(
            options,
            name=options.name or self.name,
            slots=self.slots if options.slots is None else options.slots,
            properties=self.properties if options.properties is None else options.properties,
            functions=self.functions if options.functions is None else options.functions,
            resources=self.resources if options.resources is None else options.resources,
            sandbox=self.sandbox if options.sandbox is None else options.sandbox,
            sandbox_limits=options.sandbox_limits or self.sandbox_limits,
            when=options.when or self.when,
            public_addresses=self.public_addresses if options.public_addresses is None else options.public_addresses,
            relay_rate=self.relay_rate if options.relay_rate is None else options.relay_rate,
            environments_bytes=(self if options.environments_bytes is None else options).environments_bytes,
        )


def load_state(folder: Path) -> SavedState:
    """The state saved in a profile's folder."""
    try:
        state = msgspec.json.decode((folder / FILE).read_bytes()[:_FILE_BYTES_MAX], type=SavedState)
    except OSError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return SavedState()
    return msgspec.structs.replace(
        state,
        name=clean_name(state.name) if state.name else "",
        when="never" if state.never_works else state.when,
        never_works=False,
        port=state.port if 0 < state.port < 65536 else 0,
        slots=state.slots if state.slots is not None and state.slots > 0 else None,
    )


def ports_of_other_profiles(folder: Path) -> list[int]:
    """Ports of the running peers of the other profiles in the same home, as far as one can see.

    Args:
        folder: of the profile to leave out.
    """
    found = []
    for path in profile_folders(folder.parent.parent):
        if path != folder and (path / CONTROL_FILE).exists():
            found.append(load_state(path).port)
    return [port for port in found if port]


def rest_of_device(folder: Path) -> float:
    """When a profile's rest period ends; a new peer inherits it from the others in its home."""
    state = load_state(folder)
    others = [] if state.port else profile_folders(folder.parent.parent)
    return max([state.rests_until, *(load_state(each).rests_until for each in others)])


def save_state(folder: Path, state: SavedState) -> bool:
    """Saves the state; False if that is not possible: a full disk is no reason to fail."""
    try:
        save_private(folder / FILE, msgspec.json.encode(state))
    except OSError, TrustError:
        return False
    return True


def note_freed_name(folder: Path, name: str, payload: bytes) -> None:
    """Record that a peer may drop its name's numeric suffix, if a forgotten member had the bare name."""
    forgotten = decode(payload, ForgottenProfile)
    stem = name.rpartition("-")[0]
    if stem and forgotten is not None and any(each == stem for _, each, _ in forgotten.members):
        save_state(folder, msgspec.structs.replace(load_state(folder), freed_name=stem))


def device_id(home: Path) -> str:
    """An id shared by all peers of one home and by no others, created at random the first time."""
    path = home / DEVICE_FILE
    with contextlib.suppress(OSError, TrustError):
        found = read_private(path)
        if found is None or not _is_device(found):
            with contextlib.suppress(FileExistsError):  # two peers start at once: one of them creates it
                save_private(path, os.urandom(_DEVICE_BYTES).hex().encode(), replace=found is not None)
            found = read_private(path)
        if found is not None and _is_device(found):
            return found.decode("ascii")
    return ""


def _is_device(content: bytes) -> bool:
    return len(content) == 2 * _DEVICE_BYTES and content.isalnum()
