"""`meshwit mine`: mark devices as having the same owner, so they run any code from each other.

Members choose their own names, so an interactive user compares the id with the one on the other device.
"""

import json
import sys
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.hosting.up_table import format_offers
from meshwit.cli.local_peer import AsJson, Home, On, report_errors, require_confirmation
from meshwit.cli.output.terminal import is_terminal
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.client.errors import CommandError
from meshwit.model.ids import short_id
from meshwit.peer.control.api import OfferView, PeerView

app = CommandLine()


@app.command()
def mine(
    name: Annotated[
        str, Argument(metavar="[NAME]", help="Name or id of another device, or a prefix; by default this one.")
    ] = "",
    end: Annotated[bool, Option("--end", help="Mark the device as no longer yours.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Mark another device as yours. Run this on both: each then runs any code from the other."""
    with report_errors(as_json):
        found = connect_to_peer(home, on)
        device = pick(name, found.client.peers()) if name else None if end else _find_claimant(found.mesh.offers)
        if device is not None and device.id == found.mesh.me.id:
            device = None
        known = isinstance(device, PeerView) and device.own
        if device is not None and not (end or known) and sys.stdin.isatty():
            same = f"does `meshwit peer` on {sanitize_name(device.name)} show {short_id(device.id)}, too?"
            require_confirmation(f"{same} Each device can then run any code on the other", False)
        answer = found.client.mine("" if device is None else device.id, end=end)
        if as_json:
            print(json.dumps({"device": found.mesh.me.id if device is None else device.id, "text": answer}))
        else:
            print(answer, file=sys.stderr)


def _find_claimant(offers: list[OfferView]) -> OfferView | None:
    """The device claiming the same owner, or None. Raises CommandError if it cannot be determined."""
    if len(offers) > 1 or (offers and not sys.stdin.isatty()):
        raise CommandError("say which device is yours, too", "\n".join(format_offers(offers)))
    return offers[0] if offers else None


def is_mine(device: str) -> bool:
    """Ask whether a joining device is the owner's; False if not interactive."""
    if not all(map(is_terminal, (sys.stdin, sys.stdout, sys.stderr))):
        return False
    return click.confirm(f"is {device} yours? Each can then run any code on the other", err=True)
