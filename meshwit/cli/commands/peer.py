"""`meshwit peer NAME`: all details of one peer."""

import sys
from collections.abc import Iterator, Mapping
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.peer_formatting import format_gpus, format_last_seen, format_power, format_round_trip, load_text
from meshwit.cli.output.terminal import colorize, one_line
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.model.ids import short_id
from meshwit.model.sizes import rough_size
from meshwit.peer.control.api import PeerView
from meshwit.peer.control.views import format_route, format_traffic

app = CommandLine()

CELL_CHARS_MAX = 200


@app.command()
def peer(
    name: Annotated[str, Argument(metavar="NAME", help="Name or id, or a prefix; by default this peer.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show all details of one peer: its hardware, speed and address."""
    with report_errors(as_json):
        found = connect_to_peer(home, on)
        peers = found.client.peers()
        one = pick(name, peers) if name else next((each for each in peers if each.me), found.mesh.me)
        if as_json:
            print(msgspec.json.encode(one).decode())
        else:
            print("\n".join(peer_page(one)))


def peer_page(one: PeerView) -> Iterator[str]:
    """The lines about a peer; unknown facts are left out."""
    yield f"{colorize(sanitize_name(one.name), 'bold', sys.stdout)}  {short_id(one.id)}"
    slots = f"{one.free_slots} of {one.slots} free" if one.slots else ""
    score = f"{one.score:,.0f}, {one.share:.0%} of the mesh" if one.share else f"{one.score:,.0f}" if one.score else ""
    facts = {
        "seen": format_last_seen(one),
        "person": one.person,
        "note": one.note,
        "score": score,
        "slots": slots,
        "load": f"{load_text(one)} of {one.cores} cores" if one.cores else "",
        "jobs": str(one.jobs or ""),
        "memory": rough_size(one.memory) if one.memory else "",
        "GPU": format_gpus(one.gpus),
        "power": format_power(one),
        "temperature": f"{one.temperature_c:.0f} °C" if one.temperature_c is not None else "",
        "address": one.address,
        "round trip": "" if one.me else format_round_trip(one).strip("-"),
        "link": format_route(one),
        "traffic": format_traffic(one),
        "system": one.system,
        "meshwit": one.version,
    }
    yield from _format_section("", facts)
    yield from _format_section("scores", {key: f"{value:,.1f}" for key, value in one.scores.items() if value})
    yield from _format_section("rates", one.rates)
    yield from _format_section(
        "capabilities", {key: _format_capability(key, value) for key, value in one.capabilities.items()}
    )
    yield from _format_section("controllers", _format_controllers(one))


def _format_section(title: str, facts: Mapping[str, str]) -> Iterator[str]:
    shown_facts = {one_line(name, 60): one_line(text, CELL_CHARS_MAX) for name, text in facts.items() if text}
    if not shown_facts:
        return
    if title:
        yield f"{title}:"
    width = max(len(name) for name in shown_facts)
    yield from (f"  {name.ljust(width)}  {text}" for name, text in shown_facts.items())


def _format_controllers(one: PeerView) -> dict[str, str]:
    """Controllers by class. Built-in ones share one line."""
    others, own = {}, []
    for key, version in sorted(one.controllers.items()):
        module, _, name = key.rpartition(":")
        if module.startswith("meshwit.plugins."):
            own.append(name)
        else:
            others[name] = version
    return {"built in": ", ".join(sorted(own))} | others


def _format_capability(name: str, value: bool | int | float | str) -> str:
    """A capability as a requirement would write it."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int | float) and name.rpartition(".")[2] in ("memory", "vram"):
        return rough_size(int(value))
    return str(value)
