"""`meshwit exchange`: partners, boards and blocks."""

import sys
import time
from typing import Annotated

import click
import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, Yes, print_answer, report_errors, require_confirmation
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import sanitize
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.model.ids import short_id
from meshwit.peer.exchange.views import BoardView, ExchangeView, FoundOffer, FoundOffers, PairingInvite, PartyView

app = CommandLine()

PartyName = Annotated[str, Argument(metavar="NAME", help="The name of another mesh, as this one shows it.")]


@app.group(invoke_without_command=True)
def exchange(context: click.Context, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """List the partners, boards and blocks of the mesh."""
    if context.invoked_subcommand is not None:
        context.default_map = {context.invoked_subcommand: {"as_json": as_json, "on": on, "home": home}}
        return
    with report_errors(as_json):
        view = connect_to_peer(home, on).client.call("exchange", ExchangeView)
    if as_json:
        print(msgspec.json.encode(view).decode())
    elif view.parties or view.boards:
        rows = [*map(_party_cells, view.parties), *map(_board_cells, view.boards)]
        print(sanitize("\n".join(format_table(("name", "kind", "state"), rows))))
    else:
        print("no partners or boards: use `meshwit exchange pair` or `meshwit exchange add ADDRESS`", file=sys.stderr)


def _party_cells(party: PartyView) -> tuple[str, ...]:
    state = f"blocked: {party.reason}".removesuffix(": ") if party.blocked else f"{party.links} linked"
    return party.name, "partner" if party.partner else "stranger", state


def _board_cells(board: BoardView) -> tuple[str, ...]:
    state = board.error or ("connected" if board.connected else "not connected")
    return board.addresses[0], "board" if board.public else "board for partners", state


@app.command("pair")
def pair(
    token: Annotated[str | None, Argument(metavar="[TOKEN]", help="Token from the other mesh.")] = None,
    name: Annotated[str, Option(metavar="NAME", help="What the partner calls this mesh; by default its name.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Print a token with which another mesh becomes a partner, or use one."""
    if token is not None:
        _change("pair", as_json, on, home, token=token, name=name)
        return
    with report_errors(as_json):
        invite = connect_to_peer(home, on).client.call("exchange/invite", PairingInvite, {"name": name})
    if as_json:
        print(msgspec.json.encode(invite).decode())
        return
    print(invite.token)
    until = time.strftime("%Y-%m-%d %H:%M", time.localtime(invite.expires_at))
    usage = f"on a device of the other mesh, run: meshwit exchange pair TOKEN\nit works once, until {until}"
    print(f"{usage}\n{invite.note}".strip(), file=sys.stderr)


@app.command("add")
def add(
    address: Annotated[str, Argument(metavar="ADDRESS", help="HOST:PORT, as `meshwit board` prints it.")],
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Use a board. Jobs that borrow can then run on the device of anybody who posts there."""
    _change("add", as_json, on, home, address=address)


@app.command("remove")
def remove(
    name: Annotated[str, Argument(metavar="NAME", help="A partner's name or a board's address.")],
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Remove a partner or a board."""
    _change("remove", as_json, on, home, name=name)


@app.command("search")
def search(
    requirement: Annotated[
        str, Argument(metavar="[REQUIREMENT]", help="Filter, such as 'lends.blender and slots >= 8'.")
    ] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """List the offers of partners and on boards."""
    with report_errors(as_json):
        found = connect_to_peer(home, on).client.call("exchange/search", FoundOffers, {"requirement": requirement})
    if as_json:
        print(msgspec.json.encode(found).decode())
        return
    if found.offers:
        rows = list(map(_offer_cells, found.offers))
        print("\n".join(format_table(("mesh", "kind", "device", "slots", "work", "hours"), rows)))
    for line in found.errors if found.offers else [*found.errors, "no offers found"]:
        print(sanitize(line), file=sys.stderr)


def _offer_cells(found: FoundOffer) -> tuple[str, ...]:
    offer, kind = found.offer, "partner" if found.partner else "stranger"
    return found.name, kind, short_id(found.device), str(offer.slots), ", ".join(offer.kinds), offer.hours or "always"


@app.command("block")
def block(
    name: PartyName,
    reason: Annotated[str, Option(metavar="TEXT", help="A note for the people of this mesh.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Stop lending to another mesh and borrowing from it, on all devices."""
    _change("block", as_json, on, home, name=name, reason=reason)


@app.command("unblock")
def unblock(name: PartyName, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Lift a block."""
    _change("unblock", as_json, on, home, name=name)


@app.command("reset")
def reset(yes: Yes = False, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Give the mesh a new identity among outsiders, for example after expelling a stolen device."""
    with report_errors(as_json):
        require_confirmation("end all partnerships and give up this mesh's credit?", yes)
    _change("reset", as_json, on, home)


def _change(action: str, as_json: bool, on: str, home: Home, **body: str) -> None:
    with report_errors(as_json):
        print_answer(connect_to_peer(home, on).client.call(f"exchange/{action}", str, body), as_json)
