"""`meshwit approve`: admit a pending device after comparing the two words shown on both."""

import json
import sys
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.commands.invite import InvitedRole, default_role
from meshwit.cli.commands.mine import is_mine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import format_duration
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import PendingView
from meshwit.peer.control.views import REPLY_PREFIX

app = CommandLine()


@app.command()
def approve(
    name: Annotated[
        str, Argument(metavar="NAME", help="Name of the device, its two words (otter-violin), or its reply code.")
    ] = "",
    mine: Annotated[
        bool, Option("--mine", help="Mark it as your device: each can then run any code on the other.")
    ] = False,
    role: InvitedRole = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Admit a device that is waiting to join. Without a name, list waiting devices."""
    with report_errors(as_json):
        found = connect_to_peer(home, on)
        waiting = found.mesh.pending
        if not name:
            _list(waiting, as_json=as_json)
            return
        if name.strip().lower().startswith(REPLY_PREFIX):
            answer = found.client.approve(name, mine=mine, role=role)
            print(json.dumps({"text": answer}) if as_json else answer, file=sys.stdout if as_json else sys.stderr)
            return
        if not waiting:
            raise CommandError("no device is waiting to join", "on that device: meshwit up")
        one = pick_waiting(name, waiting)
        mine = mine or (not (as_json or role or one.elsewhere) and is_mine(sanitize_name(one.name)))
        role = role or (None if mine or as_json else default_role())
        answer = found.client.approve(one.id or one.name, mine=mine, role=role)
        if as_json:
            print(json.dumps({"approved": one.name, "id": one.id, "text": answer}))
        else:
            print(answer, file=sys.stderr)
            if one.elsewhere:
                there = f"and there: meshwit mine {sanitize_name(found.mesh.me.name)}"
                print(f"if it is yours: meshwit mine {sanitize_name(one.name)}, {there}", file=sys.stderr)


def pick_waiting(name: str, waiting: list[PendingView]) -> PendingView:
    """The device with these words or this name. If two devices use the name, only their words tell them apart.

    Raises:
        CommandError: no device matches, or several do.
    """
    words = " ".join(name.casefold().replace("-", " ").split())
    by_words = [one for one in waiting if one.words.casefold() == words]
    if len(by_words) == 1:
        return by_words[0]
    same = [one for one in waiting if one.name.casefold() == name.casefold()]
    if len(same) > 1:
        choices = ", ".join(sanitize_name(one.words).replace(" ", "-") for one in same)
        hint = f"compare their words, and use those of the right one: {choices}"
        raise CommandError(f"{len(same)} devices named `{sanitize_name(name)}` are waiting", hint)
    return pick(name, waiting, "device is waiting")


def _list(waiting: list[PendingView], *, as_json: bool) -> None:
    if as_json:
        print(msgspec.json.encode({"pending": waiting}).decode())
        return
    if not waiting:
        print("no device is waiting to join", file=sys.stderr)
        return
    rows = [
        (sanitize_name(one.name), sanitize_name(one.words), sanitize_name(one.address), format_duration(one.since_s))
        for one in waiting
    ]
    print("\n".join(format_table(("name", "words", "address", "waits for"), rows)))
    sys.stdout.flush()
    print(
        "if a device shows the same words, admit it: meshwit approve NAME, or its words; --mine if it is yours",
        file=sys.stderr,
    )
