"""The commands that talk to a running peer, as processes: what they print, what they ask of it, how they end."""

import io
import json
import os
import signal
import subprocess
import sys
import time

import click
import msgspec
import pytest
from cli_process import environment

from meshwit.cli.commands.peer import peer_page
from meshwit.cli.local_peer import require_confirmation
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import Finding, MeshEvent, OfferView, PendingView
from tests.fake_peer import DEN, OTTER, OTTO, FakePeer, ServedPeer
from tests.portability import needs_posix

pytestmark = pytest.mark.processes

WAITING = (
    PendingView(id="p" * 32, name="attic", words="otter violin", address="192.168.1.9", since_s=12),
    PendingView(id="q" * 32, name="cellar", words="crane butter", address="192.168.1.8", since_s=70),
    PendingView(id="r" * 32, name="cellar", words="maple signal", address="192.168.1.7", since_s=80),
)


@pytest.fixture
def peer() -> FakePeer:
    return FakePeer(pending=WAITING)


@pytest.fixture
def ask(cli, tmp_path, peer):
    """`ask("peers")` runs the command against a peer that is running."""
    home = tmp_path / "home"
    with ServedPeer(home, peer):
        yield lambda *words, **more: cli(*words, env={"MESHWIT_HOME": str(home)}, **more)


ALL = [
    ("peers",),
    ("peer", "x"),
    ("invite",),
    ("approve", "x"),
    ("mine",),
    ("expel", "x"),
    ("leave",),
    ("forget", "x"),
    ("down",),
]


@pytest.mark.parametrize("words", ALL)
def test_missing_peer_has_start_hint(cli_in_process, tmp_path, words):
    done = cli_in_process(*words, "--home", str(tmp_path / "none"))

    assert done.returncode == 1
    assert done.stdout == ""
    assert done.stderr.splitlines() == ["error: no peer is running on this device", "  start one: meshwit up"]


def test_json_errors_go_to_stdout(cli, tmp_path):
    done = cli("peers", "--json", "--home", str(tmp_path))

    assert done.returncode == 1
    assert json.loads(done.stdout)["error"]["message"] == "no peer is running on this device"


def test_peers_as_a_table(ask):
    done = ask("peers")

    assert done.returncode == 0
    assert done.stdout.splitlines() == [
        "name   score  share  cores    memory  GPU                   load  round trip  seen                 note",
        "den      850    50%      8  32.0 GiB  2 x GeForce RTX 4090   25%           -  this peer",
        "otter    340    20%      4   8.0 GiB                        100%      2.1 ms  now                  on battery",
        "otto       -      -      2   1.0 GiB                           -           -  dead, 2 min 5 s ago",
    ]
    assert "anna@den: 2 of 3 peers alive, this is den" in done.stderr
    assert "attic is waiting: otter violin; if it shows the same words: meshwit approve attic" in done.stderr


def test_notices_follow_table(ask, peer):
    peer.notices = [
        Finding(state="fail", what="membership: otter refuses this device", why="it gets no work", do="join again"),
        Finding(state="fail", what="identity: a copy runs", why="a disk was copied", do="leave on the copy"),
    ]

    output = ask("peers").stderr.splitlines()

    assert "membership: otter refuses this device: it gets no work; join again" in output
    assert "identity: a copy runs: a disk was copied; leave on the copy" in output


def test_peers_as_json(ask):
    output = json.loads(ask("peers", "--json").stdout)

    assert output["mesh"]["name"] == "anna@den"
    assert [peer["name"] for peer in output["peers"]] == ["den", "otter", "otto"]
    assert output["peers"][1]["battery"] == 0.8


def test_device_names_are_sanitized(ask, peer):
    peer.known.append(type(OTTER)(id="e" * 32, name="\x1b[2Jevil\nname" + "x" * 100, note="\x07" * 200))
    peer.pending = [PendingView(name="\x1b]0;x\x07", words="a b")]

    for words in (("peers",), ("peer", "e" * 32), ("approve",)):
        done = ask(*words)
        assert "\x1b" not in done.stdout + done.stderr
        assert "\x07" not in done.stdout + done.stderr


def test_peers_can_be_watched_by_programs(ask, peer, tmp_path):
    home = str(tmp_path / "home")
    with subprocess.Popen(
        [sys.executable, "-m", "meshwit", "peers", "--watch", "--json", "--home", home],
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
    ) as watching:
        assert watching.stdout is not None
        subscribed(peer, watching)
        happen(peer, MeshEvent(kind="died", text="otto died"))
        assert json.loads(watching.stdout.readline())["text"] == "otto died"
        happen(peer, None)
        assert watching.wait(20) == 0


def subscribed(peer: FakePeer, watching: subprocess.Popen) -> None:
    """Returns when somebody follows the peer's events."""
    while not peer.subscribers:
        assert watching.poll() is None
        time.sleep(0.01)


def happen(peer: FakePeer, event: MeshEvent | None) -> None:
    """In the loop of the thread that serves it."""
    peer.loop.call_soon_threadsafe(peer.emit, event)


def test_one_peer_in_detail(ask):
    done = ask("peer", "den")

    assert done.stdout.splitlines()[0] == "den  den4-aaaa"
    for line in ("  score    850, 50% of the mesh", "  slots    6 of 8 free", "  site       berlin"):
        assert line in done.stdout
    assert "Renderer.RenderFrame  9.8 frames/s" in done.stdout
    assert json.loads(ask("peer", "ott4", "--json").stdout)["name"] == "otter"


@pytest.mark.parametrize(
    ("name", "hint"),
    [("oter", "did you mean `otter`?"), ("ott", "otter (ott4-bbbb), otto (otc4-cccc)"), ("", "den4-aaaa")],
)
def test_unknown_or_ambiguous_name(ask, name, hint):
    done = ask("forget", name) if name else ask("peer")

    assert hint in done.stderr + done.stdout
    assert done.returncode == (2 if name else 0)


@pytest.mark.parametrize("name", ["otter", "OTTER", "otte", "ott4-bbbb", "ott4", OTTER.id])
def test_name_prefix(ask, peer, name):
    done = ask("forget", name)

    assert done.returncode == 0, done.stderr
    assert peer.asked == [f"forget {OTTER.id}"]


def test_invite_prints_code(ask):
    done = ask("invite")

    assert done.stdout == "41-otter-violin\n"
    assert "admits one device to anna@den within 10 min" in done.stderr
    assert "meshwit up" in done.stderr


def test_invite_token(ask, peer):
    done = ask("invite", "--token", "--expires", "48h")

    assert done.stdout.startswith("meshwit1")
    assert "within 48 h" in done.stderr
    assert peer.asked == ["invite token 48"]
    assert ask("invite", "--expires", "2h").returncode == 2
    assert json.loads(ask("invite", "--json").stdout)["text"] == "41-otter-violin"


def test_pending_devices_are_listed_with_words(ask):
    done = ask("approve")

    assert done.stdout.splitlines()[:2] == [
        "name    words         address      waits for",
        "attic   otter violin  192.168.1.9  12 s",
    ]
    assert len(json.loads(ask("approve", "--json").stdout)["pending"]) == 3


@pytest.mark.parametrize(
    ("name", "approved"), [("attic", "p"), ("att", "p"), ("otter-violin", "p"), ("Maple Signal", "r")]
)
def test_approve_by_name_or_words(ask, peer, name, approved):
    done = ask("approve", name)

    assert done.returncode == 0, done.stderr
    assert peer.asked == [f"approve {approved * 32}"]


def test_words_disambiguate_equal_names(ask, peer):
    """Whoever calls himself like a device that is awaited must not be let in by its name."""
    done = ask("approve", "cellar")

    assert done.returncode == 2
    assert "crane-butter, maple-signal" in done.stderr
    assert peer.asked == []


def test_expel_explains_and_confirms(ask, peer):
    assert "expel otter?" in ask("expel", "otter", input="n\n").stderr
    assert ask("expel", "otter").returncode == 2
    assert peer.asked == []

    done = ask("expel", "otter", input="y\n")
    assert done.returncode == 0
    assert "refused by every peer" in done.stderr
    assert peer.asked == [f"expel {OTTER.id}"]
    assert json.loads(ask("expel", "otter", "--yes", "--json").stdout)["expelled"] == "otter"


@pytest.mark.parametrize("command", ["expel", "forget"])
def test_a_peer_does_not_expel_or_forget_itself(ask, peer, command):
    done = ask(command, "den")

    assert done.returncode == 2
    assert "meshwit leave" in done.stderr
    assert peer.asked == []


def test_leave_confirms_and_waits_for_exit(ask, peer, tmp_path):
    assert ask("leave", input="\n").returncode == 130
    assert peer.asked == []

    done = ask("leave", "--yes")
    assert done.returncode == 0, done.stderr
    assert "left anna@den" in done.stderr
    assert not (tmp_path / "home" / "peers" / "1" / "control.json").exists()


def test_down_waits_for_exit(ask, tmp_path):
    done = ask("down", "--json")

    assert json.loads(done.stdout) == {"stopped": ["den"]}
    assert "den has stopped" in done.stderr
    assert not (tmp_path / "home" / "peers" / "1" / "control.json").exists()
    assert ask("down").returncode == 1


def test_several_local_peers_need_a_name(ask, cli, tmp_path):
    other = FakePeer(type(DEN)(id="f" * 32, name="second", me=True))
    home = tmp_path / "home"
    with ServedPeer(home, other, profile="2"):
        done = ask("invite")
        assert done.returncode == 2
        assert "den, second" in done.stderr
        assert "--on" in done.stderr
        assert ask("invite", "--on", "second").returncode == 0
        assert ask("invite", "--on", "third").returncode == 2
        assert ask("down", "--all").returncode == 0

    assert other.asked == ["invite code 24", "down"]


def test_doctor_gives_hints(ask, peer):
    peer.findings.append(Finding(state="fail", what="firewall: UDP is dropped", why="rule 3", do="open port 7946"))

    done = ask("doctor")

    assert done.returncode == 1
    assert done.stdout.splitlines() == [
        "ok    multicast: 2 devices answer",
        "warn  clock",
        "      to do: set it",
        "fail  firewall: UDP is dropped",
        "      rule 3",
        "      to do: open port 7946",
    ]
    assert "1 error, 1 warning" in done.stderr
    assert json.loads(ask("doctor", "--json").stdout)["findings"][0]["state"] == "ok"


def test_doctor_without_findings_succeeds(ask, peer):
    peer.findings = peer.findings[:1]

    done = ask("doctor")

    assert done.returncode == 0
    assert "no problems found" in done.stderr


def test_peer_refusal_shows_hint(ask, peer):
    peer.known[1] = type(OTTER)(id=DEN.id, name="otter")

    done = ask("expel", "otter", "--yes")

    assert done.returncode == 1
    assert "error: a peer does not expel itself" in done.stderr
    assert "leave instead" in done.stderr


def test_client_commands_import_no_server(tmp_path):
    done = subprocess.run(
        [sys.executable, "-X", "importtime", "-m", "meshwit", "peers", "--home", str(tmp_path)],
        env=environment(),
        capture_output=True,
        text=True,
    )
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}

    assert "meshwit.client.connection.control_client" in imported
    assert not imported & {"starlette", "uvicorn", "asyncio", "anyio", "rich.live", "numpy", "cryptography"}


@needs_posix("SIGINT for other processes")
def test_interrupted_watch_succeeds(ask, peer, tmp_path):
    if sys.platform == "win32":
        pytest.skip("there is no SIGINT for another process")
    with subprocess.Popen(
        [sys.executable, "-m", "meshwit", "peers", "--watch", "--home", str(tmp_path / "home")],
        env=environment(),
        stdout=subprocess.PIPE,
    ) as watching:
        subscribed(peer, watching)
        watching.send_signal(signal.SIGINT)
        assert watching.wait(20) == 0
    assert OTTO in peer.known


def test_peer_details_show_differences():
    """Controllers that came with its meshwit are no news; a score of nothing is none."""
    one = msgspec.structs.replace(
        DEN,
        controllers={
            "meshwit.plugins.files:Files": "0.1.0",
            "meshwit.plugins.grid:Grid": "0.1.0",
            "anna.primes:Primes": "2.0",
        },
        capabilities={"memory": 8 * 2**30, "gpu": False},
        scores={"single": 100.0, "gpu": 0.0},
        rates={},
    )
    lines = list(peer_page(one))

    assert lines[lines.index("controllers:") + 1 :] == [
        "  built in  Files, Grid",
        "  Primes    2.0",
    ]
    assert "  memory  8.0 GiB" in lines
    assert "  gpu     no" in lines
    assert "  single  100.0" in lines


def test_interrupt_at_prompt_is_not_usage_error(monkeypatch, capsys):
    def interrupted(*_: object, **__: object) -> bool:
        raise click.Abort

    monkeypatch.setattr(click, "confirm", interrupted)
    for at_terminal, code in ((True, 130), (False, 2)):
        monkeypatch.setattr("sys.stdin", io.StringIO())
        monkeypatch.setattr(sys.stdin, "isatty", lambda at_terminal=at_terminal: at_terminal)
        with pytest.raises(CommandError, match="nothing was done") as raised:
            require_confirmation("sure?", False)
        assert raised.value.code == code
    assert capsys.readouterr().err == "\n\n"


def test_rest_device_temporarily(ask, peer):
    assert ask("rest").returncode == 0
    output = json.loads(ask("rest", "90min", "--json").stdout)
    assert ask("rest", "--end").returncode == 0
    assert ask("rest", "soon").returncode == 2
    assert peer.asked == ["rest 3600", "rest 5400", "rest 0"]
    assert output == {"rests_s": 5400.0, "text": "den works for no other device"}


def test_declare_common_owner(ask, peer):
    for words in (("mine", "otter"), ("mine",), ("mine", "den"), ("mine", "--end"), ("approve", "attic", "--mine")):
        assert ask(*words).returncode == 0
    assert "one device of yours" in ask("invite", "--mine").stderr
    assert "up --background --mine" in ask("invite", "--mine", "--token").stderr
    assert ask("mine", "otter", "--end").returncode == 0
    assert peer.asked == [
        f"mine {OTTER.id}",
        "mine ",
        "mine ",
        "mine  end",
        f"approve {'p' * 32} mine",
        "invite code 24 mine",
        "invite token 24 mine",
        f"mine {OTTER.id} end",
    ]


def test_attack_ownership_claim_needs_confirmation(ask, peer):
    """Whoever means this device alone, by `meshwit mine`, does not let another one in that has said so just before."""
    peer.offers = [OfferView(id=OTTER.id, name="otter"), OfferView(id=OTTO.id, name="otto;reboot", person="eve")]
    reported = [
        "otter says that it is yours, like this device; if so: meshwit mine otter",
        f"otto;reboot says that it is yours, like this device; if so: meshwit mine {OTTO.id}",
    ]
    assert ask("peers").stderr.splitlines()[-2:] == reported
    for offers in (peer.offers, peer.offers[:1]):
        peer.offers = offers
        done = ask("mine")
        assert done.returncode == 2 and reported[0] in done.stderr
    assert peer.asked == []


@pytest.mark.skipif(sys.platform == "win32", reason="there is no pty")
@pytest.mark.parametrize(("answer", "asked"), [(b"y\n", [f"mine {OTTER.id}"]), (b"n\n", [])])
def test_ownership_prompt_on_terminal(ask, peer, tmp_path, answer, asked):
    import pty  # noqa: PLC0415  there is none on Windows

    peer.offers = [OfferView(id=OTTER.id, name="otter")]
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "meshwit", "mine", "--home", str(tmp_path / "home")]
    with subprocess.Popen(command, env=environment(), stdin=theirs, stderr=subprocess.PIPE) as process:
        os.write(ours, answer)
        _, reported = process.communicate(timeout=60)
    os.close(ours)
    os.close(theirs)
    assert b"does `meshwit peer` on otter show ott4-bbbb, too?" in reported
    assert peer.asked == asked


def run_in_terminal(words, typed=b""):
    """Return all that a command shows. A terminal hands it over in pieces, also after the command has ended."""
    ours, theirs = os.openpty()
    os.write(ours, typed)
    command, shown = [sys.executable, "-m", "meshwit", *words], b""
    subprocess.run(command, env=environment(), stdin=theirs, stdout=theirs, stderr=theirs, timeout=60, check=True)
    os.write(theirs, end := b"<the end>")
    while not shown.endswith(end):
        shown += os.read(ours, 65536)
    os.close(ours)
    os.close(theirs)
    return shown


@pytest.mark.skipif(sys.platform == "win32", reason="there is no pty")
@pytest.mark.parametrize("words", [["invite"], ["approve", "attic"]], ids=lambda words: words[0])
@pytest.mark.parametrize("answer", [b"y\n", b"\n"])
def test_member_is_asked_about_joiner_ownership(ask, peer, tmp_path, words, answer):
    assert b" yours? Each can then run any code" in run_in_terminal([*words, "--home", str(tmp_path / "home")], answer)
    assert [each.endswith(" mine") for each in peer.asked] == [answer == b"y\n"]


@pytest.mark.skipif(sys.platform == "win32", reason="there is no pty")
def test_remote_approval_skips_ownership_prompt(ask, peer, tmp_path):
    peer.pending = [PendingView(id="a" * 32, name="attic", words="otter violin", elsewhere=True)]
    shown = run_in_terminal(["approve", "attic", "--home", str(tmp_path / "home")])
    assert b"yours?" not in shown and b"if it is yours: meshwit mine attic" in shown
