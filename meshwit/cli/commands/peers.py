"""`meshwit peers`: all members of the mesh, as the peer of this device knows them."""

import shutil
import sys
import time
from collections.abc import Sequence
from typing import Annotated, Any, Final

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.hosting.up_table import OPEN, LiveTable, format_offers, format_other_meshes, format_pending_devices
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.peer_formatting import format_mesh_heading, peer_lines, summarize_peers
from meshwit.cli.output.terminal import colorize, count_text, is_terminal, sanitize
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.errors import CommandError
from meshwit.client.local_fallback_notice import format_notices
from meshwit.model.display_text import DEVICES_NAMED_MAX, list_some
from meshwit.peer.control.api import MeshView, PeerView
from meshwit.peer.control.views import check_builds
from meshwit.peer.leader.steps.capable_peers import split_by_capability
from meshwit.requirements.expressions import Requirement, parse_requirement
from meshwit.requirements.installed_programs import expand_program_names, undecided_conditions
from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE, TURNED_OFF
from meshwit.workspace.file_view.view_or_copy import explain_copying

app = CommandLine()

WATCH_EVERY_S: Final = 1.0
UNKNOWN: Final = "has not reported its capabilities yet"


@app.command()
def peers(
    as_json: AsJson = False,
    watch: Annotated[bool, Option("--watch", help="Keep the view up to date; with --json, print events.")] = False,
    requires: Annotated[
        str,
        Option(
            metavar="EXPRESSION", help='Show which peers match, and what others lack: "gpu.cuda and memory >= 8GiB".'
        ),
    ] = "",
    on: On = "",
    home: Home = None,
) -> None:
    """List the peers of the mesh: their speed, load and distance."""
    with report_errors(as_json):
        if watch and requires:
            raise CommandError("--watch and --requires cannot be used together")
        requirement = parse_requirement_option(requires) if requires else None
        found = connect_to_peer(home, on)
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
        views = [capable.add_note(one) for one in views]
    needs_note = capable is not None or any(view.failures or view.drained for view in views)
    console.show("\n".join(peer_lines(views, width, keep="note" if needs_note else "")))
    console.say(format_mesh_heading(mesh))
    if len(views) > DEVICES_NAMED_MAX:
        console.say(summarize_peers(views))
    for text in _describe_file_means(views):
        console.say(sanitize(text))
    if capable is not None:
        console.say(capable.summary())
    if mesh.open:
        console.say(colorize(OPEN, "red", console.stderr()))
    notices = format_notices([*mesh.notices, *check_builds(views)])
    for text in (*notices, *format_pending_devices(mesh.pending), *format_offers(mesh.offers)):
        console.say(text)
    if mesh.other_meshes:
        console.say(format_other_meshes(mesh))


def _describe_file_means(views: Sequence[PeerView]) -> list[str]:
    """How the owner's other devices get the files of this device's jobs."""
    own = next((view.capabilities for view in views if view.me), {})
    if FILE_VIEW not in own or own.get(OBSTACLE) == TURNED_OFF:
        return []
    reasons: dict[str, list[str]] = {}
    for view in views:
        if (view.own or view.me) and view.state == "alive":
            reasons.setdefault(explain_copying(view.capabilities, own.get("arch")), []).append(view.name)
    if sum(map(len, reasons.values())) < 2:
        return []
    return [
        f"copies of your folder: {list_some(names)} ({reason})" if reason else f"file view: {list_some(names)}"
        for reason, names in sorted(reasons.items())
    ]


def _watch(client: ControlClient, *, as_json: bool) -> None:
    """Show the mesh until Ctrl-C, or until the peer stops, which is an error."""
    try:
        if as_json or not is_terminal(sys.stdout):
            for event in client.events():
                if event is not None:
                    text = msgspec.json.encode(event).decode() if as_json else sanitize(event.text)
                    console.show(text)
            return
        with LiveTable(sys.stdout, "Ctrl-C ends this view") as table:
            while True:
                table.show(client.mesh(), client.peers())
                time.sleep(WATCH_EVERY_S)
    except KeyboardInterrupt:
        return


def parse_requirement_option(text: str) -> Requirement:
    """Parse a requirement. Raises CommandError with the position of the error."""
    try:
        return parse_requirement(text)
    except ValueError as error:
        raise CommandError(f"--requires: {error}", 'as in: --requires "gpu.cuda and memory >= 8GiB"') from None


class Capable:
    """Living peers that meet a requirement, and what the others lack, by id.

    Attributes:
        able: peers that meet it, in the given order.
        lacks: unmet predicates of each other peer: `lacks gpu.cuda`. Peers that are gone are in neither.
    """

    def __init__(self, requirement: Requirement, peers: Sequence[PeerView]) -> None:
        here = [one for one in peers if one.state in ("alive", "suspect")]
        capabilities = {one.id: one.capabilities for one in here if one.capabilities}
        self._here = here
        self.able, self.lacks = split_by_capability(requirement, capabilities)
        expanded = expand_program_names(requirement, lambda name: any(name in each for each in capabilities.values()))
        for peer in self.lacks:
            if rest := undecided_conditions(expanded, capabilities[peer]):
                self.lacks[peer] = [f"checks {rest} when a job asks"]
        self.lacks |= {one.id: [UNKNOWN] for one in here if not one.capabilities}

    def add_note(self, peer: PeerView) -> PeerView:
        """The peer with a note that says whether it meets the requirement, before its other notes."""
        if peer.id in self.able:
            verdict = "able"
        elif peer.id in self.lacks:
            verdict = "; ".join(self.lacks[peer.id])
        else:
            return peer
        return msgspec.structs.replace(peer, note="; ".join(filter(None, (verdict, peer.note))))

    def as_json(self, peer: PeerView) -> dict[str, Any]:
        """The peer as an object, with `able` and `lacks`."""
        fields: dict[str, Any] = msgspec.to_builtins(peer)
        return fields | {"able": peer.id in self.able, "lacks": self.lacks.get(peer.id, [])}

    def summary(self) -> str:
        """A human-readable summary line."""
        return f"{len(self.able) or 'none'} of {count_text(len(self._here), 'peer')} alive can meet the requirement"
