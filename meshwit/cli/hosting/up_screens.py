"""The output of a running peer: a live table, lines for a log, or JSON lines."""

import os
import sys
import time
from collections.abc import Sequence
from typing import Protocol

import msgspec

from meshwit.cli.hosting.up_table import OPEN, LiveTable
from meshwit.cli.output.peer_formatting import format_mesh_heading
from meshwit.cli.output.terminal import colorize, sanitize
from meshwit.client.device.peer_names import sanitize_name
from meshwit.peer.control.api import MeshEvent, MeshView, PeerView


class Screen(Protocol):
    """Shows one peer, from the moment it is ready until it stops."""

    redraws: bool
    """True if `show` is to be called repeatedly."""

    def begin(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Start the output: the peer is ready."""

    def show(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Show the present state."""

    def event(self, event: MeshEvent) -> None:
        """Show an event."""

    def say(self, text: str) -> None:
        """Show a message about this process, whether the peer is ready or not."""

    def end(self) -> None:
        """End the output: the peer has stopped."""


class LiveScreen:
    """Shows a table on the terminal."""

    redraws = True

    def __init__(self) -> None:
        self._table = LiveTable()
        self._begun = False

    def begin(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Draw the table."""
        self._table.__enter__()
        self._begun = True
        self._table.show(mesh, peers)

    def show(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Draw the changes."""
        self._table.show(mesh, peers)

    def event(self, event: MeshEvent) -> None:
        """Print the event above the table."""
        self._table.event(event)

    def say(self, text: str) -> None:
        """Replace the table's last line; without a table, start a new line, since the current one may show `^C`."""
        if self._begun:
            self._table.say(text)
        else:
            print(f"\n{text}", file=sys.stderr, flush=True)

    def end(self) -> None:
        """Leave the table on the screen."""
        if self._begun:
            self._begun = False
            self._table.__exit__(None, None, None)


class PlainScreen:
    """Prints lines on stderr, each with its time."""

    redraws = False
    _begun = False

    def begin(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Print the name of the peer and its port."""
        self._begun = True
        self._print_line(f"{format_mesh_heading(mesh)}, listening on port {mesh.port}")
        if mesh.open:
            self._print_line(colorize(OPEN, "red", sys.stderr))

    def show(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Do nothing: a log needs no table."""

    def event(self, event: MeshEvent) -> None:
        """Print the event."""
        self._print_line(sanitize(event.text), event.time)

    def say(self, text: str) -> None:
        """Print a line, below any `^C` on a terminal."""
        if sys.stderr.isatty():
            print(file=sys.stderr)
        self._print_line(text)

    def end(self) -> None:
        """Print that the peer has stopped."""
        if self._begun:
            self._print_line("stopped")

    @staticmethod
    def _print_line(text: str, at: float = 0.0) -> None:
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at or None))
        print(f"{moment}  {text}", file=sys.stderr, flush=True)


class JsonScreen:
    """Prints lines of JSON on stdout: first the state of the mesh, then each event. Stops when the reader has gone."""

    redraws = False

    def begin(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Print the state of the mesh."""
        self._print({"kind": "ready", "peer": mesh.me.id, "text": f"{sanitize_name(mesh.me.name)} is up", "mesh": mesh})

    def show(self, mesh: MeshView, peers: Sequence[PeerView]) -> None:
        """Do nothing: programs can ask for the state."""

    def event(self, event: MeshEvent) -> None:
        """Print the event."""
        self._print(event)

    def say(self, text: str) -> None:
        """Print a human-readable message to stderr."""
        print(text, file=sys.stderr, flush=True)

    def end(self) -> None:
        """Do nothing: EOF signals the end."""

    @staticmethod
    def _print(value: object) -> None:
        try:
            print(msgspec.json.encode(value).decode(), flush=True)
        except OSError:  # the reader of the pipe has gone; the peer continues
            sys.stdout = open(os.devnull, "w")  # noqa: SIM115
