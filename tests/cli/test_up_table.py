"""The table of peers as people see it: drawn on a screen of fixed width, and compared as text."""

import io

import msgspec
import pytest
from rich.console import Console

from meshwit.cli.hosting.up_table import (
    LiveTable,
    format_other_meshes,
    format_pending_device,
    format_pending_devices,
    view_lines,
)
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.peer_formatting import (
    format_gpus,
    format_last_seen,
    format_power,
    format_round_trip,
    load_text,
    peer_lines,
)
from meshwit.peer.control.api import Finding, MeshEvent, MeshView, OfferView, PeerView, PendingView
from tests.fake_peer import DEN, OTTER, OTTO

MESH = MeshView(
    name="anna@den",
    me=DEN,
    peers_alive=2,
    peers_known=3,
    pending=[PendingView(name="attic", words="crane butter")],
    other_meshes=["lab"],
)


def drawn(mesh: MeshView, peers: list[PeerView], width: int) -> list[str]:
    """What stands on a screen of that width."""
    screen = io.StringIO()
    console = Console(file=screen, width=width, highlight=False, markup=False, emoji=False)
    console.print(LiveTable._render(list(view_lines(mesh, peers, width))))
    return [line.rstrip() for line in screen.getvalue().splitlines()]


def test_the_whole_view():
    assert drawn(MESH, [OTTO, OTTER, DEN], 120) == [
        "anna@den: 2 of 3 peers alive, this is den",
        "name   score  share  cores    memory  GPU                   load  round trip  seen                 note",
        "den      850    50%      8  32.0 GiB  2 x GeForce RTX 4090   25%           -  this peer",
        "otter    340    20%      4   8.0 GiB                        100%      2.1 ms  now                  on battery",
        "otto       -      -      2   1.0 GiB                           -           -  dead, 2 min 5 s ago",
        "attic is waiting: crane butter; if it shows the same words: meshwit approve attic",
        "also nearby, another mesh: lab",
    ]


def test_a_narrow_screen_has_fewer_columns():
    assert drawn(msgspec.structs.replace(MESH, pending=[], other_meshes=[]), [DEN, OTTER], 50)[1:] == [
        "name   score  cores  load  seen       note",
        "den      850      8   25%  this peer",
        "otter    340      4  100%  now        on battery",
    ]
    assert all(len(line) <= 20 for line in drawn(MESH, [DEN, OTTER, OTTO], 20))


def test_ownership_claims_are_shown():
    asked = msgspec.structs.replace(MESH, offers=[OfferView(id=OTTER.id, name="otter")])
    reported = "otter says that it is yours, like this device; if so: meshwit mine otter"
    assert drawn(asked, [DEN, OTTER], 120)[-2] == reported


def test_notices_precede_table_untruncated():
    notices = [
        Finding(state="fail", what="membership: otter refuses this device", why="it gets no work", do="join again"),
        Finding(state="fail", what="identity: a copy runs", why="a disk was copied", do="leave on the copy"),
    ]
    reported = [
        "membership: otter refuses this device: it gets no work; join again",
        "identity: a copy runs: a disk was copied; leave on the copy",
    ]
    mesh = msgspec.structs.replace(MESH, notices=notices)
    assert drawn(mesh, [DEN], 120)[1:3] == reported
    assert "".join(reported).replace(" ", "") in "".join(drawn(mesh, [DEN], 50)).replace(" ", "")


def test_commands_are_never_truncated():
    lines = drawn(MESH, [DEN], 50)

    assert "approve attic" in "".join(lines).replace("approveattic", "approve attic")
    assert all(len(line) <= 50 for line in lines)


def test_other_meshes_are_counted_with_join_hint():
    near = msgspec.structs.replace(MESH, other_meshes=["lab", "lab", "attic\x1b[2J"])

    assert format_other_meshes(near) == "also nearby, 2 other meshes: lab, attic�[2J"
    assert format_other_meshes(msgspec.structs.replace(MESH, peers_known=1)) == (
        "also nearby, another mesh: lab; to join it instead: meshwit leave, then meshwit up"
    )
    many = msgspec.structs.replace(MESH, other_meshes=[str(number) for number in range(9)])
    assert format_other_meshes(many) == "also nearby, 9 other meshes: 0, 1, 2, 3, 4, ..."


def test_last_line_shows_stopping(monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")  # so that it draws as on a terminal
    screen = io.StringIO()
    with LiveTable(screen) as table:
        table.show(MESH, [DEN])
        table.say("stopping")

    assert "stopping" in screen.getvalue()


def test_lone_peer_gets_invite_hint():
    lines = drawn(MeshView(name="anna@den", me=DEN, peers_alive=1, peers_known=1), [DEN], 100)

    assert lines[0] == "anna@den: 1 of 1 peer alive, this is den"
    assert lines[-1] == "to add a device, run `meshwit up` there; it asks for the code that `meshwit invite` shows here"


def test_open_mesh_is_labelled():
    text = "\n".join(drawn(msgspec.structs.replace(MESH, open=True), [DEN], 100))

    assert "OPEN: every device on this network that asks is admitted" in text


def test_excess_peers_and_requests_are_counted():
    peers = [msgspec.structs.replace(OTTER, name=f"peer{number}", score=number) for number in range(100)]
    mesh = msgspec.structs.replace(MESH, pending=[PendingView(name=f"new{number}") for number in range(20)])
    lines = [line.text for line in view_lines(mesh, peers, 100, rows_max=10)]

    assert lines[2].startswith("peer99")
    assert "and 90 more peers" in lines
    assert "and 12 more waiting: meshwit approve" in lines


def test_shown_commands_can_be_pasted():
    """The name is what a stranger wrote: it must not do anything in a shell."""
    assert format_pending_device(PendingView(name="den-2.local", words="a b")).endswith("meshwit approve den-2.local")
    for name in ("anna's box", "$(reboot)", "`reboot`", "-rf", "a;reboot", "x\nreboot", "ä"):
        assert format_pending_device(PendingView(name=name, words="crane butter")).endswith(
            "meshwit approve crane-butter"
        )
        assert format_pending_device(PendingView(name=name, words="$(reboot)")).endswith("meshwit approve")


def test_words_disambiguate_equal_names():
    waiting = [PendingView(name="den", words="a b"), PendingView(name="Den", words="c d"), PendingView(name="attic")]

    assert [text.rpartition(" ")[2] for text in format_pending_devices(waiting)] == ["a-b", "c-d", "attic"]


def test_redraws_only_changes():
    screen = io.StringIO()
    with LiveTable(screen) as table:
        table.show(MESH, [DEN])
        size = len(screen.getvalue())
        table.show(MESH, [DEN])
        assert len(screen.getvalue()) == size
        table.event(MeshEvent(text="otter joined\x1b[2J"))
        table.show(MESH, [DEN, OTTER])
    shown = screen.getvalue()

    assert "otter joined" in shown
    assert "\x1b[2J" not in shown
    assert "otter    340" in shown


@pytest.mark.parametrize(
    ("peer", "text"),
    [
        (DEN, "this peer"),
        (PeerView(), "now"),
        (PeerView(seen_s=4), "now"),
        (PeerView(seen_s=61), "1 min 1 s ago"),
        (PeerView(state="suspect", seen_s=3), "suspect, 3.0 s ago"),
        (PeerView(state="left"), "left"),
    ],
)
def test_peer_state_is_spelled_out(peer, text):
    assert format_last_seen(peer) == text


def test_cells():
    assert format_gpus(["NVIDIA A100", "Apple M3", "NVIDIA A100"]) == "2 x A100, M3"
    assert load_text(PeerView(cores=4, busy_cores=9)) == "100%"
    assert load_text(PeerView()) == "-"
    assert [format_round_trip(PeerView(round_trip_s=value)) for value in (0.00004, 0.0123, 1.5)] == [
        "0.0 ms",
        "12 ms",
        "1,500 ms",
    ]
    assert format_power(OTTER) == "80%, on battery"
    assert format_power(PeerView(plugged_in=True)) == "plugged in"
    assert format_power(PeerView()) == ""


def test_columns_fit_wide_characters():
    lines = format_table(("name", "x"), [("日本", "1"), ("e\u0301a", "2")], right=("x",))

    assert lines == ["name  x", "日本  1", "e\u0301a    2"]
    assert format_table(("name",), [("日本語",), ("[b]x",)], width=5) == ["name", "日本…", "[b]x"]


def test_empty_columns_are_omitted():
    assert format_table(("a", "b", "c"), [("1", "", "3")]) == ["a  c", "1  3"]
    assert peer_lines([]) != []
