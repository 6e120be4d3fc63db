"""Format a peer's table row and details."""

from collections import Counter
from collections.abc import Sequence

from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import count_text, format_duration, one_line
from meshwit.client.device.peer_names import sanitize_name
from meshwit.model.sizes import rough_size
from meshwit.peer.control.api import MeshView, PeerView
from meshwit.peer.control.views import format_route, format_traffic

HEADERS = (
    "name",
    "score",
    "share",
    "cores",
    "memory",
    "GPU",
    "load",
    "round trip",
    "link",
    "traffic",
    "seen",
    "person",
    "note",
)
RIGHT = ("score", "share", "cores", "memory", "load", "round trip")
DROPPABLE = ("traffic", "GPU", "round trip", "memory", "share", "cores", "link", "note", "person", "score")
NOTE_CHARS_MAX = 160
PERSON_CHARS_MAX = 80
NOW_S = 5.0
"""A peer heard within this time counts as present now."""
_MAKERS = ("NVIDIA ", "AMD ", "Intel(R) ", "Apple ")


def peer_lines(peers: Sequence[PeerView], width: int | None = None, *, keep: str = "") -> list[str]:
    """The table of peers: one line of headers, then one line per peer, living ones first.

    Args:
        peers: in any order.
        width: cells of a line; None for as many as needed.
        keep: a column that stays even if the table has to be narrow.
    """
    rows = [peer_cells(peer) for peer in sort_peers(peers)]
    droppable = [name for name in DROPPABLE if name != keep]
    return format_table(HEADERS, rows, right=RIGHT, width=width, droppable=droppable)


def sort_peers(peers: Sequence[PeerView]) -> list[PeerView]:
    """Sort this peer first, then live peers by descending speed, then offline peers."""
    return sorted(peers, key=lambda peer: (not peer.me, peer.state not in ("alive", "suspect"), -peer.score, peer.name))


def peer_cells(peer: PeerView) -> tuple[str, ...]:
    """The cells of a peer's row, in HEADERS order; `-` if unknown."""
    here = peer.state in ("alive", "suspect")
    sandbox = str(peer.capabilities.get("sandbox", ""))
    return (
        sanitize_name(peer.name),
        f"{peer.score:,.0f}" if peer.score else "-",
        f"{peer.share:.{int(peer.share < 0.01)}%}" if here and peer.share else "-",
        str(peer.cores or "-"),
        rough_size(peer.memory) if peer.memory else "-",
        format_gpus(peer.gpus),
        load_text(peer) if here else "-",
        format_round_trip(peer) if here else "-",
        one_line(format_route(peer), PERSON_CHARS_MAX),
        format_traffic(peer),
        format_last_seen(peer),
        one_line(peer.person, PERSON_CHARS_MAX),
        one_line("; ".join(filter(None, (peer.note, sandbox and f"sandbox: {sandbox}"))), NOTE_CHARS_MAX),
    )


def format_gpus(gpus: Sequence[str]) -> str:
    """`2 x GeForce RTX 4090`; empty without a GPU."""
    counted = Counter(one_line(name, 60) for name in gpus)
    names = []
    for name, count in counted.items():
        for maker in _MAKERS:
            name = name.removeprefix(maker)
        names.append(f"{count} x {name}" if count > 1 else name)
    return ", ".join(names)


def load_text(peer: PeerView) -> str:
    """Share of the cores that is busy, with any program."""
    return f"{min(peer.busy_cores / peer.cores, 1):.0%}" if peer.cores and peer.load_known else "-"


def format_round_trip(peer: PeerView) -> str:
    """`2.1 ms`."""
    if peer.me or peer.round_trip_s is None:
        return "-"
    millis = peer.round_trip_s * 1000
    return f"{millis:.1f} ms" if millis < 10 else f"{millis:,.0f} ms"


def format_last_seen(peer: PeerView) -> str:
    """The presence of a peer: `now`, or how long ago it was heard."""
    if peer.me:
        return "this peer"
    since = "" if peer.seen_s is None else f"{format_duration(peer.seen_s)} ago"
    if peer.state != "alive":
        return f"{one_line(peer.state, 12)}, {since}" if since else one_line(peer.state, 12)
    return "now" if peer.seen_s is None or peer.seen_s < NOW_S else since


def format_mesh_heading(mesh: MeshView) -> str:
    """The heading of a table of peers."""
    alive = f"{mesh.peers_alive:,} of {count_text(mesh.peers_known, 'peer')} alive"
    if mesh.is_partial:
        alive = f"about {mesh.peers_known:,} peers, {mesh.peers_alive:,} of them tracked and alive"
    return f"{sanitize_name(mesh.name)}: {alive}, this is {sanitize_name(mesh.me.name)}"


def summarize_peers(peers: Sequence[PeerView]) -> str:
    """Totals for a table that is too long to survey: `812 of 1,200 slots in use, 3 peers resting`."""
    online = [peer for peer in peers if peer.state in ("alive", "suspect")]
    working = [peer for peer in online if not (peer.resting or peer.drained)]
    in_use = sum(max(0, peer.slots - peer.free_slots) for peer in working if peer.load_known)
    counts = {
        "with a GPU": sum(bool(peer.gpus) for peer in online),
        "resting": len(online) - len(working),
        "failing": sum(bool(peer.failures) for peer in online),
        "not responding": sum(peer.state == "suspect" for peer in online),
        "with another protocol": sum(peer.protocol is not None for peer in peers),
        "offline": sum(peer.state in ("dead", "left") for peer in peers),
    }
    slots = f"{in_use:,} of {count_text(sum(peer.slots for peer in working), 'slot')} in use"
    return ", ".join([slots, *(f"{count_text(count, 'peer')} {state}" for state, count in counts.items() if count)])


def format_power(peer: PeerView) -> str:
    """`80 %, on battery`; empty if the device reports nothing."""
    parts = [] if peer.battery is None else [f"{peer.battery:.0%}"]
    if peer.plugged_in is not None:
        parts.append("plugged in" if peer.plugged_in else "on battery")
    return ", ".join(parts)
