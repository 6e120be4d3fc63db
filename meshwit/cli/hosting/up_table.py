"""The live view of a mesh: the table of peers, devices that wait to join, and the next commands to type."""

import re
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple, TextIO

from meshwit.cli.output.peer_formatting import format_mesh_heading, peer_lines, sort_peers, summarize_peers
from meshwit.cli.output.terminal import count_text, sanitize
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.local_fallback_notice import format_notices
from meshwit.lazy import lazy_module
from meshwit.peer.control.api import MeshEvent, MeshView, OfferView, PeerView, PendingView

if TYPE_CHECKING:
    from rich import console as rich_console
    from rich import live as rich_live
    from rich import text as rich_text
else:
    rich_console, rich_live, rich_text = (lazy_module(f"rich.{name}") for name in ("console", "live", "text"))

OPEN = "OPEN: every device on this network that asks is admitted"
PENDING_MAX = 8
OTHERS_SHOWN_MAX = 5
LINES_BESIDE = PENDING_MAX + 6
_SAFE_WORD = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


class Line(NamedTuple):
    """One line of the view; the style only repeats what the text says."""

    text: str
    style: str = ""
    folds: bool = False
    """Wrap if too long, because the line contains a command to type."""


def view_lines(mesh: MeshView, peers: Sequence[PeerView], width: int | None, rows_max: int = 1000) -> Iterator[Line]:
    """The lines of the view.

    Args:
        mesh: state of the mesh.
        peers: all known peers.
        width: cells per line; None for as many as needed.
        rows_max: peers shown; the others are only counted.
    """
    yield Line(format_mesh_heading(mesh), "bold")
    if mesh.open:
        yield Line(OPEN, "bold red")
    for text in format_notices(mesh.notices):
        yield Line(text, "bold red", folds=True)
    ordered = sort_peers(peers)
    header, *rows = peer_lines(ordered[:rows_max], width)
    yield Line(header, "dim")
    for peer, row in zip(ordered, rows, strict=False):
        yield Line(row, "" if peer.state == "alive" else "dim")
    if len(ordered) > rows_max:
        yield Line(f"and {count_text(len(ordered) - rows_max, 'more peer')}", "dim")
        yield Line(f"in all: {summarize_peers(peers)}", folds=True)
    for text in format_pending_devices(mesh.pending)[:PENDING_MAX]:
        yield Line(text, "bold yellow", folds=True)
    for text in format_offers(mesh.offers)[:PENDING_MAX]:
        yield Line(text, "bold yellow", folds=True)
    if len(mesh.pending) > PENDING_MAX:
        yield Line(f"and {len(mesh.pending) - PENDING_MAX} more waiting: meshwit approve", "yellow")
    if mesh.other_meshes:
        yield Line(format_other_meshes(mesh), "dim", folds=True)
    if len(ordered) <= 1 and not mesh.pending:
        yield Line(
            "to add a device, run `meshwit up` there; it asks for the code that `meshwit invite` shows here",
            "dim",
            folds=True,
        )


def format_offers(offers: Sequence[OfferView]) -> list[str]:
    """One line per device that claims the same owner as this one."""
    return [
        f"{sanitize_name(one.name)} says that it is yours, like this device; "
        f"if so: meshwit mine {shell_safe_word(one.name) or one.id}"
        for one in offers
    ]


def format_other_meshes(mesh: MeshView) -> str:
    """Describe other meshes nearby, as in `also near, another mesh: anna@den`, and how a lone peer can join them."""
    names = list(dict.fromkeys(sanitize_name(name) for name in mesh.other_meshes))
    listed = ", ".join(names[:OTHERS_SHOWN_MAX]) + (", ..." if len(names) > OTHERS_SHOWN_MAX else "")
    many = "another mesh" if len(names) == 1 else f"{len(names)} other meshes"
    way = "; to join it instead: meshwit leave, then meshwit up" if mesh.peers_known <= 1 else ""
    return f"also nearby, {many}: {listed}{way}"


def format_pending_devices(pending: Sequence[PendingView]) -> list[str]:
    """One line per waiting device, which names the words instead of the name if several devices use that name."""
    names = Counter(one.name.casefold() for one in pending)
    return [format_pending_device(one, alone=names[one.name.casefold()] == 1) for one in pending]


def format_pending_device(pending: PendingView, *, alone: bool = True) -> str:
    """`den waits: otter violin; if it shows the same words: meshwit approve den`.

    Name and words come from another device. They appear in the command, which people copy, only if no shell could read
    them as anything else.
    """
    words = "-".join(pending.words.split())
    command = f"meshwit approve {shell_safe_word(pending.name if alone else '') or shell_safe_word(words)}".rstrip()
    return (
        f"{sanitize_name(pending.name)} is waiting: {sanitize_name(pending.words)}; "
        f"if it shows the same words: {command}"
    )


def shell_safe_word(word: str) -> str:
    """The word as part of a command to copy; empty if a shell could read it as anything else."""
    return word if _SAFE_WORD.fullmatch(word) else ""


class LiveTable:
    """Draws the view on a terminal, and only if it has changed; events scroll by above it.

    Args:
        stream: the terminal.
        last_line: stands below the table, and says how to end the view.
    """

    def __init__(self, stream: TextIO | None = None, last_line: str = "Ctrl-C stops this peer") -> None:
        self._last = Line(last_line, "dim")
        self._drawn: list[Line] = []
        self._console = rich_console.Console(file=stream or sys.stderr, highlight=False, markup=False, emoji=False)
        self._live = rich_live.Live(console=self._console, auto_refresh=False, redirect_stdout=False)

    def __enter__(self) -> LiveTable:
        self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Leave the table on the screen, without the last line."""
        if self._drawn:
            self._live.update(self._render(self._drawn[:-1]))
        self._live.stop()

    def show(self, mesh: MeshView, peers: Sequence[PeerView], more: Sequence[Line] = ()) -> None:
        """Draw the present state, with more lines below it."""
        width, height = self._console.size
        lines = [*view_lines(mesh, peers, width, max(3, height - LINES_BESIDE - len(more))), *more, self._last]
        if lines != self._drawn:
            self._drawn = lines
            self._live.update(self._render(lines), refresh=True)

    def event(self, event: MeshEvent) -> None:
        """Print the event above the table."""
        self._console.print(rich_text.Text(sanitize(event.text)))

    def say(self, text: str) -> None:
        """Replace the last line."""
        self._drawn = [*self._drawn[:-1], Line(text)]
        self._live.update(self._render(self._drawn), refresh=True)

    @staticmethod
    def _render(lines: Sequence[Line]) -> rich_console.RenderableType:
        return rich_console.Group(
            *(
                rich_text.Text(
                    line.text, line.style, no_wrap=not line.folds, overflow="fold" if line.folds else "ellipsis"
                )
                for line in lines
            )
        )
