"""`meshwit invite`: create a short join code, or a long token for unattended devices."""

import sys
from typing import Annotated

import click
import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.commands.mine import is_mine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.option_values import read_duration
from meshwit.cli.output.terminal import colorize, format_duration, is_terminal
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import InviteView
from meshwit.peer.control.views import RoleName

app = CommandLine()

VALID_S_MIN = 36
VALID_DAYS_MAX = 365

InvitedRole = Annotated[
    RoleName | None, Option(help="Role of the invited person; by default member at a terminal, otherwise trusted.")
]


@app.command()
def invite(
    token: Annotated[bool, Option("--token", help="Print a long token, for any number of devices.")] = False,
    expires: Annotated[
        str, Option(metavar="DURATION", help="How long the token is valid: 2h, 7d; by default 24h.")
    ] = "",
    mine: Annotated[
        bool, Option("--mine", help="For your own devices: each can then run any code on the others.")
    ] = False,
    role: InvitedRole = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show a code that lets another device join."""
    if expires and not token:
        raise click.BadParameter("--expires needs --token; a code is always valid for ten minutes")
    with report_errors(as_json):
        valid_s = read_duration(expires or "24h", "--expires", days_max=VALID_DAYS_MAX)
        if valid_s < VALID_S_MIN:
            raise CommandError(f"--expires must be at least {VALID_S_MIN}s")
        client = connect_to_peer(home, on).client
        mine = mine or (not (token or as_json or role) and is_mine("the new device"))
        role = role or (None if mine or as_json else default_role())
        made = client.invite("token" if token else "code", valid_s / 3600, mine=mine, role=role)
    if as_json:
        print(msgspec.json.encode(made).decode())
    elif token:
        _show_token(made, mine=mine)
    else:
        _show_code(made, mine=mine)


def _destination(made: InviteView) -> str:
    return sanitize_name(made.mesh) + (f" as {made.role}" if made.role else "")


def _show_code(made: InviteView, *, mine: bool) -> None:
    """Print the code on stdout: bare for programs, large for users."""
    if not is_terminal(sys.stdout):
        print(made.text)
    else:
        print("\n".join(["", *(f"    {colorize(line, 'bold', sys.stdout)}" for line in frame_code(made.text)), ""]))
    valid = format_duration(made.expires_in_s)
    print(f"admits one device{' of yours' if mine else ''} to {_destination(made)} within {valid}", file=sys.stderr)
    print("on that device run `meshwit up`, and type this code when it asks", file=sys.stderr)
    if not mine:
        print("if it is yours, too, use `meshwit invite --mine`: both then run all your programs", file=sys.stderr)


def frame_code(code: str) -> list[str]:
    """The code with space between its letters, in a frame that every terminal can draw."""
    spaced = " ".join(code)
    edge = f"+{'-' * (len(spaced) + 6)}+"
    return [edge, f"|   {spaced}   |", edge]


def default_role() -> RoleName | None:
    """`member` at a terminal. Scripts name none."""
    return "member" if all(map(is_terminal, (sys.stdin, sys.stdout, sys.stderr))) else None


def _show_token(made: InviteView, *, mine: bool) -> None:
    print(made.text)
    sys.stdout.flush()
    valid = format_duration(made.expires_in_s)
    devices, do = ("devices of yours", "run any code on them") if mine else ("devices", "join")
    print(
        f"admits {devices} to {_destination(made)} within {valid}; keep it secret: everybody who has it can {do}",
        file=sys.stderr,
    )
    if made.note:
        print(made.note, file=sys.stderr)
    print(f"on a device: MESHWIT_INVITE=TOKEN meshwit up --background{' --mine' if mine else ''}", file=sys.stderr)
