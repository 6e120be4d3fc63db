"""`meshwit board`: host a board on this device."""

import sys
from typing import Annotated

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, print_answer, report_errors
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.errors import CommandError
from meshwit.peer.exchange.views import BoardLimits, ExchangeView, HostedBoard
from meshwit.peer.transport.addresses import is_private, parse_address

app = CommandLine()


@app.command()
def board(
    devices: Annotated[int | None, Option(metavar="N", help="Maximum connected devices; 256 by default.")] = None,
    circuits: Annotated[int | None, Option(metavar="N", help="Maximum relayed links; 128 by default.")] = None,
    relay_rate: Annotated[
        float | None, Option(metavar="MBIT", help="Total relay limit in Mbit/s; 100 by default.")
    ] = None,
    stop: Annotated[bool, Option("--stop", help="Close the board.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Host a board, on which anybody can post and search offers. Run it again to see its usage or change limits."""
    options = {"devices": devices, "circuits": circuits, "relay_mbit": relay_rate}
    given = {name: value for name, value in options.items() if value is not None}
    with report_errors(as_json):
        if stop and given:
            raise CommandError("--stop takes no limits")
        try:
            msgspec.convert(given, BoardLimits)
        except msgspec.ValidationError as error:
            raise CommandError(f"a limit is out of range: {error}") from None
        client = connect_to_peer(home, on).client
        if stop:
            private = client.call("board", object, {"limits": None})
            print_answer("the board now serves only partners" if private else "the board is closed", as_json)
            return
        before = client.call("exchange", ExchangeView).hosted
        kept = msgspec.structs.asdict(before.limits) if before and before.public else {}
        hosted = client.call("board", HostedBoard, {"limits": kept | given})
    if as_json:
        print(msgspec.json.encode(hosted).decode())
        return
    limits, address = hosted.limits, hosted.addresses[0]
    print(f"the board is open; to use it, run: meshwit exchange add {address}")
    print(f"devices: {hosted.devices} of {limits.devices}; offers: {hosted.offers}")
    print(f"relayed links: {hosted.circuits} of {limits.circuits}, at up to {limits.relay_mbit:g} Mbit/s in total")
    if any(getattr(limits, name) < value for name, value in given.items()):
        print("the peer cannot open enough files for higher limits: raise `ulimit -n` and restart it", file=sys.stderr)
    if is_private(parse_address(address)[0]):
        print("this address is private: for other networks, start with --public-address or --map-port", file=sys.stderr)
