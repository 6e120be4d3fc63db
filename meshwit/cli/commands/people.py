"""`meshwit people`: list, invite, change and remove the people of the mesh."""

import contextlib
import sys
from typing import Annotated

import click
import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.commands import invite as invite_command
from meshwit.cli.local_peer import AsJson, Home, On, Yes, print_answer, report_errors, require_confirmation
from meshwit.cli.output.columns import format_table
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import sanitize_name
from meshwit.model.display_text import DEVICES_NAMED_MAX, list_some
from meshwit.model.ids import short_id
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import JobView, PersonChange, PersonDevice, PersonView, RoleName

app = CommandLine()

PersonName = Annotated[str, Argument(metavar="NAME", help="A person's name or id, or one of their devices.")]


@app.group(invoke_without_command=True)
def people(context: click.Context, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """List the people of the mesh with their roles, shares and devices."""
    if context.invoked_subcommand is not None:
        context.default_map = {context.invoked_subcommand: {"as_json": as_json, "on": on, "home": home}}
        return
    with report_errors(as_json):
        found = connect_to_peer(home, on).client.people()
    if as_json:
        print(msgspec.json.encode({"people": found}).decode())
        return
    print("\n".join(format_table(("name", "id", "role", "weight", "slots", "devices"), [_cells(one) for one in found])))


def _cells(person: PersonView) -> tuple[str, ...]:
    def device_text(device: PersonDevice) -> str:
        notes: list[str] = [device.role] if device.role != person.role else []
        notes += [] if device.online else ["offline"]
        return sanitize_name(device.name) + (f" ({', '.join(notes)})" if notes else "")

    name, devices = (
        sanitize_name(person.name) + " (you)" * person.me,
        list_some(list(map(device_text, person.devices)), DEVICES_NAMED_MAX),
    )
    if person.links:
        devices = f"dashboard link on {', '.join(map(sanitize_name, person.links))}"
    identifier = sanitize_name(person.id) if person.links else short_id(person.id)
    return name, identifier, person.role, f"{person.weight:g}", str(person.slots_max or "any"), devices


app.command("invite")(invite_command.invite)


@app.command("set")
def change(
    name: PersonName,
    role: Annotated[RoleName | None, Option(help="What the person may do.")] = None,
    weight: Annotated[float | None, Option(metavar="W", help="Size of the share; everyone starts with 1.")] = None,
    slots: Annotated[int | None, Option(metavar="N", min=0, help="Maximum concurrent tasks; 0 for no limit.")] = None,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Change a person's role, weight or slot limit."""
    with report_errors(as_json):
        print_answer(connect_to_peer(home, on).client.change_person(PersonChange(name, role, weight, slots)), as_json)


@app.command("remove")
def remove(name: PersonName, yes: Yes = False, as_json: AsJson = False, on: On = "", home: Home = None) -> None:
    """Remove a person with all their devices or links, and cancel their jobs."""
    with report_errors(as_json):
        client = connect_to_peer(home, on).client
        with contextlib.suppress(PeerError):  # the removal reports an unknown name
            for job in () if yes else client.call("people/jobs", list[JobView], {"name": name}):
                print(
                    f"this cancels {sanitize_name(job.label)} ({sanitize_name(job.id)}), "
                    f"which is {sanitize_name(job.state)}",
                    file=sys.stderr,
                )
        require_confirmation(
            f"remove {sanitize_name(name)} and expel all devices or revoke all links of that person?", yes
        )
        print_answer(client.remove_person(name), as_json)
