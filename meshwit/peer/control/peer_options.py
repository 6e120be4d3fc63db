"""The options of `meshwit up`, and the interfaces between a starting peer and its owner."""

from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

import msgspec

from meshwit.peer.control.api import PeerApi
from meshwit.peer.control.views import When
from meshwit.system.sandbox.policy import SandboxLimits


class UpOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options with which a peer starts.

    Attributes:
        home: the configuration folder; None for MESHWIT_HOME or the user's own.
        name: name of the peer; empty for its previous name, or the host's.
        slots: number of tasks at the same time; None for the previous number, or one per usable core.
        properties: capabilities that the owner defines: `{"site": "berlin"}`; None for the previous ones.
        functions: packages whose functions members may call by name; None for the previous ones.
        allow_pickle: members may send pickles, which can run any code.
        resources: amounts that tasks can take, by name; None for the previous ones.
        sandbox: run other people's code in a sandbox, within `sandbox_limits`; None for the previous choice.
        peers: hosts to contact besides those found, with their ports; port 0 if none was given.
        when: the times at which it works for others; None for the previous ones, or always.
        invite: an invitation token; empty without.
        open: admit every device that asks.
        new: create a new mesh even if others are near.
        mine: the device that lets this one in is of the same person.
        person: name of the owner, if the device has none yet.
        port: port for other peers; 0 for the previous one, or any.
        for_command: it runs inside another command, and ends with it.
        public_addresses: where other networks reach it, port 0 for its own; None for the previous ones.
        relay_rate: limit for relaying in Mbit/s, 0 for no relaying; None for the previous one.
        map_port: ask the router to forward a port.
        ends_at: when a temporary peer will leave, in seconds since 1970.
        environments_bytes: disk space for Python environments, 0 to build none; None for the previous one.
    """

    home: Path | None = None
    name: str = ""
    slots: int | None = None
    properties: dict[str, str] | None = None
    functions: tuple[str, ...] | None = None
    allow_pickle: bool = False
    sandbox: bool | None = None
    sandbox_limits: SandboxLimits | None = None
    resources: dict[str, int] | None = None
    peers: tuple[tuple[str, int], ...] = ()
    when: When | None = None
    invite: str = ""
    open: bool = False
    new: bool = False
    mine: bool = False
    person: str = ""
    port: int = 0
    for_command: bool = False
    public_addresses: tuple[tuple[str, int], ...] | None = None
    relay_rate: float | None = None
    map_port: bool = False
    ends_at: float = 0.0
    environments_bytes: int | None = None


class JoinPrompt(Protocol):
    """Prompts the user of a joining device. Called in the peer's event loop."""

    def found(self, mesh_names: list[str]) -> None:
        """Report meshes nearby that could be joined."""

    def words(self, words: str, name: str) -> None:
        """Report that a member of the mesh `name` was asked to admit this device; both show these two words."""

    async def code(self) -> str:
        """Ask for the code and return it as typed. May wait for ever, and be cancelled."""

    def waiting(self, text: str) -> None:
        """Show what somebody at another device must do; that may take long."""

    def wrong_code(self, message: str) -> None:
        """Report that the code is wrong; another one may be asked for."""

    async def confirm(self, words: str, name: str) -> bool:
        """Ask whether a member of mesh `name` shows these words. Cancellable.

        Any device on the network can claim to admit this one; only the user can verify it is the intended member.
        Returns True if not interactive.
        """

    async def mine(self, name: str) -> bool:
        """Ask whether this device has the same owner as the named one. False if not interactive."""

    async def person(self, default: str) -> str:
        """Ask for the name of this device's owner. Empty if not interactive."""

    def say(self, text: str) -> None:
        """Report progress."""


class UpError(Exception):
    """The peer cannot start, or cannot continue.

    Attributes:
        message: what happened, with the values.
        hint: how to solve it; may be empty.
    """

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint


class RunnablePeer(PeerApi, Protocol):
    """A peer that can be run; `MakePeer` creates it, as `MeshPeer` does."""

    async def run(self, ready: Callable[[RunnablePeer], None]) -> None:
        """Run until `down`, `leave` or a cancellation. Raises UpError.

        Args:
            ready: called once, when the peer is a member and its control API answers.
        """


SERVICE_VARIABLE: Final = "MESHWIT_AS_SERVICE"
"""Marks the `meshwit up` of the login service. An option would break the service after a rollback."""

MakePeer = Callable[[UpOptions, JoinPrompt], RunnablePeer]
