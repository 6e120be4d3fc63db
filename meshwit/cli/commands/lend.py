"""`meshwit lend`: lend the idle time of your devices to other meshes."""

import math
import sys
import time
from typing import Annotated, Any, Final

import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.option_values import read_size
from meshwit.cli.output.columns import format_table
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.errors import CommandError
from meshwit.model.display_text import one_line
from meshwit.model.lending import Audience, LendingView, LendWhen
from meshwit.model.outsiders import WORK_KINDS
from meshwit.model.sizes import rough_size

app = CommandLine()

CONFIRM_S: Final = 3.0
"""How long the command waits for other devices to confirm a change."""
_HEADINGS: Final = ("name", "lends to", "kinds", "hours", "when", "cores", "memory", "disk", "Mbit/s", "note")


@app.command(
    headings={
        "Terms": "--to --kinds --hours --when --cores --memory --disk --bandwidth",
    },
)
def lend(
    names: Annotated[list[str] | None, Argument(metavar="[NAME]", help="Your devices; by default this one.")] = None,
    every: Annotated[bool, Option("--all", help="Select all your devices.")] = False,
    requires: Annotated[str, Option(metavar="CONDITION", help="Select your devices that match: 'gpu'.")] = "",
    to: Annotated[Audience | None, Option(help="Who may borrow; by default only partners.")] = None,
    kinds: Annotated[
        str | None, Option(metavar="KINDS", help="Any of activities,blender,programs; by default no programs.")
    ] = None,
    hours: Annotated[
        str | None, Option(metavar="HOURS", help="When to lend: 'mon-fri 18-8; sat,sun', or always.")
    ] = None,
    when: Annotated[LendWhen | None, Option(help="With idle, the default, pause while the device is in use.")] = None,
    cores: Annotated[int | None, Option(metavar="N", min=0, max=10_000, help="Cores to lend; 0 for all.")] = None,
    memory: Annotated[str, Option(metavar="SIZE", help="Memory to lend: 8GiB; 0 for half.")] = "",
    disk: Annotated[str, Option(metavar="SIZE", help="Disk space to lend; by default 20GiB.")] = "",
    bandwidth: Annotated[
        float | None, Option(metavar="MBIT", min=0, max=1e6, help="Mbit/s in each direction; 0 for no limit.")
    ] = None,
    show: Annotated[bool, Option("--list", help="Show the terms and the current borrowers.")] = False,
    stop: Annotated[bool, Option("--stop", help="Stop lending now; by default on all your devices.")] = False,
    block: Annotated[str | None, Option(metavar="NAME", help="Block a borrower in the whole mesh.")] = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Lend idle time to other meshes. Their work runs in the sandbox, and gives way to yours.

    The terms are remembered, even across restarts. `meshwit exchange` sets up partners and boards.
    """
    with report_errors(as_json):
        if bandwidth is not None and math.isnan(bandwidth):
            raise CommandError("--bandwidth: `nan` is not a number")
        given = {
            "to": to,
            "kinds": _kinds(kinds),
            "hours": hours,
            "when": when,
            "cores": cores,
            "mbit": bandwidth,
            "memory_bytes": _size(memory, "--memory"),
            "disk_bytes": _size(disk, "--disk"),
        }
        terms = {name: value for name, value in given.items() if value is not None}
        if show + (block is not None) + bool(terms or stop or names or requires or every) > 1:
            raise CommandError("--list and --block take no devices, terms or other actions")
        if every and (names or requires):
            raise CommandError("--all cannot be used with names or --requires")
        client = connect_to_peer(home, on).client
        if block is not None:
            print(client.call("exchange/block", str, {"name": block}), file=sys.stderr)
        if show or block is not None:
            views = client.call("lending", list[LendingView])
        else:
            selected = requires if requires or every or (stop and not names) else None
            views = _change(client, terms=terms | {"enabled": not stop}, names=names or [], where=selected)
    if as_json:
        print(msgspec.json.encode({"devices": views}).decode())
    else:
        print("\n".join(format_table(_HEADINGS, list(map(_cells, views)))))


def _change(client: ControlClient, **body: Any) -> list[LendingView]:
    views = client.call("lending/set", list[LendingView], body)
    changed, deadline = {each.id for each in views}, time.monotonic() + CONFIRM_S
    while not all(each.applied for each in views) and time.monotonic() < deadline:
        time.sleep(0.1)
        views = [each for each in client.call("lending", list[LendingView]) if each.id in changed]
    return views


def _size(text: str, option: str) -> int | None:
    return read_size(text, option, allows_zero=True) if text else None


def _kinds(text: str | None) -> list[str] | None:
    kinds = None if text is None else list(dict.fromkeys(each.strip() for each in text.split(",")))
    if unknown := set(kinds or ()).difference(WORK_KINDS):
        raise CommandError(f"--kinds: `{min(unknown)}` is not a kind of work", f"choose from {', '.join(WORK_KINDS)}")
    return kinds


def _cells(view: LendingView) -> tuple[str, ...]:
    terms = view.terms
    borrowers = ", ".join(f"{count} task{'s' * (count != 1)} of {name}" for name, count in view.borrowers.items())
    cells = (
        view.name,
        terms.to if terms.enabled else "nobody",
        ",".join(terms.kinds),
        terms.hours,
        terms.when,
        str(terms.cores or "all"),
        rough_size(terms.memory_bytes) if terms.memory_bytes else "half",
        rough_size(terms.disk_bytes),
        f"{terms.mbit:g}" if terms.mbit else "any",
        (view.note or borrowers) if view.applied else "not confirmed yet",
    )
    return tuple(one_line(each, 400) for each in cells)
