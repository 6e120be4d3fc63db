"""`meshwit peers`: all members of the mesh, as the peer of this device knows them."""

from __future__ import annotations

import shutil
import sys
import time
from typing import Annotated, Final

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.hosting.up_table import OPEN, LiveTable, offer_texts, other_meshes_text, pending_texts
from meshwit.cli.local_peer import AsJson, Home, On, errors_reported
from meshwit.cli.output.peer_formatting import mesh_text, peer_lines
from meshwit.cli.output.peer_requirements import Capable, parse_requirement_option
from meshwit.cli.output.terminal import colorize, harmless, is_terminal
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.local_peer import reach
from meshwit.client.errors import CommandError
from meshwit.client.working_alone import notice_texts
from meshwit.peer.control.api import MeshView, PeerView

app = CommandLine()

WATCH_EVERY_S: Final = 1.0


@app.command()
def peers(
    as_json: AsJson = False,
    watch: Annotated[bool, Option("--watch", help="Keep the view up to date; with --json, print events.")] = False,
    requires: Annotated[
        str,
        Option(
            metavar="EXPRESSION", help='Show which peers meet it, and what others lack: "gpu.cuda and memory >= 8GiB".'
        ),
    ] = "",
    on: On = "",
    home: Home = None,
) -> None:
    """List the peers of the mesh: their speed, load and distance."""
    with errors_reported(as_json):
        if watch and requires:
            raise CommandError("--watch and --requires cannot be used together")
        requirement = parse_requirement_option(requires) if requires else None
        found = reach(home, on)
        if watch:
            _watch(found.client, as_json=as_json)
            return
        views = found.client.peers()
        capable = Capable(requirement, views) if requirement is not None else None
        if as_json:
            fields = views if capable is None else [capable.as_json(one) for one in views]
            console.show(msgspec.json.encode({"mesh": found.client.mesh(), "peers": fields}).decode())
        else:
            print_table(found.mesh, views, capable)


def print_table(mesh: MeshView, views: list[PeerView], capable: Capable | None = None) -> None:
    """Print the table on stdout, everything else on stderr."""
    width = shutil.get_terminal_size().columns if is_terminal(console.stdout()) else None
    if capable is not None:
        views = [capable.noted(one) for one in views]
    console.show("\n".join(peer_lines(views, width, keep="note" if capable is not None else "")))
    console.say(mesh_text(mesh))
    if capable is not None:
        console.say(capable.summary())
    if mesh.open:
        console.say(colorize(OPEN, "red", console.stderr()))
    for text in (*notice_texts(mesh.notices), *pending_texts(mesh.pending), *offer_texts(mesh.offers)):
        console.say(text)
    if mesh.other_meshes:
        console.say(other_meshes_text(mesh))


def _watch(client: ControlClient, *, as_json: bool) -> None:
    """Show the mesh until Ctrl-C, or until the peer stops, which is an error."""
    try:
        if as_json or not is_terminal(sys.stdout):
            for event in client.events():
                if event is not None:
                    text = msgspec.json.encode(event).decode() if as_json else harmless(event.text)
                    console.show(text)
            return
        with LiveTable(sys.stdout, "Ctrl-C ends this view") as table:
            while True:
                table.show(client.mesh(), client.peers())
                time.sleep(WATCH_EVERY_S)
    except KeyboardInterrupt:
        return
