"""`meshwit up` as a process: the peer behind it has no mesh, all else is real."""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
from cli_process import environment

from meshwit.client.connection.control_client import find_all
from meshwit.client.connection.waiting_peers import list_waiting
from meshwit.client.device.background_peer import start_in_background
from meshwit.client.device.up_options import as_arguments, format_host, read_host, read_properties
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.log_file import LOG_BYTES_MAX, LogFile
from meshwit.peer.control.peer_options import UpOptions

FAKE_UP = [sys.executable, str(Path(__file__).with_name("fake_up.py"))]
posix = pytest.mark.skipif(sys.platform == "win32", reason="needs signals for other processes, or a pty")


@pytest.fixture
def home(tmp_path, monkeypatch) -> Iterator[Path]:
    """A home for peers; whoever still runs in it at the end is stopped."""
    for name, value in environment().items():
        monkeypatch.setenv(name, value)
    home = tmp_path / "home"
    yield home
    for one in find_all(home)[0]:
        process = psutil.Process(one.client.runtime.pid)
        process.terminate()
        process.wait(20)


def background(home: Path, name: str) -> list[str]:
    return [*FAKE_UP, *as_arguments(UpOptions(home=home, name=name))]


@contextlib.contextmanager
def foreground(home: Path, *words: str) -> Iterator[subprocess.Popen[str]]:
    """It has ended when the block ends."""
    process = subprocess.Popen(
        [*FAKE_UP, "--home", str(home), *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        try:
            yield process
        finally:
            process.kill()  # nothing, where it has ended


def until(condition: Callable[[], object]) -> None:
    """Within the time that a very slow machine needs."""
    for _ in range(4000):
        if condition():
            return
        time.sleep(0.01)
    raise AssertionError("it did not happen")


# --- options -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "host"),
    [
        ("den", ("den", 0)),
        ("den.local:7946", ("den.local", 7946)),
        ("192.168.1.5:1", ("192.168.1.5", 1)),
        ("fe80::1%eth0", ("fe80::1%eth0", 0)),
        ("[fe80::1]", ("fe80::1", 0)),
        ("[fe80::1]:7946", ("fe80::1", 7946)),
    ],
)
def test_hosts(text, host):
    assert read_host(text) == host
    assert read_host(format_host(*host)) == host


@pytest.mark.parametrize(
    "text", ["", ":1", "den:", "den:x", "den:0", "den:65536", "[::1", "[::1]x", "[]:1", "http://den", "a b", "den:²"]
)
def test_invalid_hosts(text):
    with pytest.raises(CommandError, match="is not a host"):
        read_host(text)


def test_properties():
    assert read_properties(["site=berlin", "rack = 3 = b"]) == {"site": "berlin", "rack": "3 = b"}
    for wrong in ("site", "=x", "os.name=mine", "a b=c"):
        with pytest.raises(CommandError, match="--property"):
            read_properties([wrong])


def test_background_gets_all_options_except_token(cli):
    options = UpOptions(
        home=Path("/x y").absolute(),
        name="den",
        slots=2,
        properties={"site": "berlin"},
        peers=(("fe80::1", 7946), ("den", 0)),
        when="idle",
        invite="secret",
        open=True,
        new=True,
        port=7946,
    )
    arguments = as_arguments(options)

    assert "secret" not in arguments
    assert arguments == [
        "--home",
        str(options.home),
        "--name",
        "den",
        "--slots",
        "2",
        "--property",
        "site=berlin",
        "--peer",
        "[fe80::1]:7946",
        "--peer",
        "den",
        "--when",
        "idle",
        "--port",
        "7946",
        "--open",
        "--new",
    ]
    assert as_arguments(UpOptions()) == []


@pytest.mark.parametrize(
    "words",
    [
        ("--slots", "x"),
        ("--slots", "0"),
        ("--slots", "-1"),
        ("--slots", "10001"),
        ("--when", "sometimes"),
        ("--peer", "a b"),
        ("--port", "99999"),
        ("--port", "-1"),
        ("--background", "--plain"),
    ],
)
def test_wrong_options_are_usage_errors(cli_in_process, words):
    done = cli_in_process("up", *words)

    assert done.returncode == 2
    assert words[0] in done.stderr


# --- in the foreground -------------------------------------------------------------------------------------------


@pytest.mark.processes
@posix
@pytest.mark.parametrize("number", ["SIGINT", "SIGTERM", "SIGHUP"])
def test_a_signal_stops_the_peer_cleanly(home, number):
    sent = getattr(signal, number)
    with foreground(home, "--plain") as process:
        until(lambda: find_all(home)[0])
        process.send_signal(sent)
        out, err = process.communicate(timeout=30)

    assert process.returncode == 0, err
    assert out == ""
    assert "den: 1 of 1 peer alive, this is den, listening on port 7946" in err
    assert err.splitlines()[-1].endswith("stopped")
    assert not (home / "peers" / "1" / "control.json").exists()


@pytest.mark.processes
def test_down_stops_peer(home, cli):
    with foreground(home) as process:
        until(lambda: find_all(home)[0])
        assert cli("down", "--home", str(home)).returncode == 0
        assert process.wait(30) == 0
        process.communicate()


@pytest.mark.processes
def test_json_lines_begin_with_the_mesh(home, cli):
    with foreground(home, "--json") as process:
        assert process.stdout is not None
        first = json.loads(process.stdout.readline())
        assert cli("down", "--home", str(home)).returncode == 0
        process.communicate(timeout=30)

    assert first["kind"] == "ready"
    assert first["mesh"]["name"] == "anna@den"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("name", "code", "said"),
    [
        ("fails", 1, "error: the port 7946 is taken\n  take another: --port 7947"),
        ("breaks", 70, "bug in meshwit: ZeroDivisionError"),
    ],
)
def test_a_peer_that_cannot_start_says_why(home, name, code, said):
    with foreground(home, "--name", name) as process:
        _, err = process.communicate(timeout=60)

    assert process.returncode == code
    assert said in err


@pytest.mark.processes
@posix
def test_second_peer_is_not_started_by_accident(home):
    with foreground(home) as first:
        until(lambda: find_all(home)[0])
        with foreground(home, "--name", "fails") as second:
            _, err = second.communicate(timeout=60)
        first.send_signal(signal.SIGINT)
        first.communicate(timeout=30)

    assert "den is already running on this device" in err


@pytest.mark.processes
@posix
def test_repeated_up_reports_running_peer(home):
    import pty  # noqa: PLC0415  there is none on Windows

    with foreground(home) as first:
        until(lambda: find_all(home)[0])
        pid, terminal = pty.fork()
        if pid == 0:
            os.execv(sys.executable, [*FAKE_UP, "--home", str(home)])
        seen = b""
        with contextlib.suppress(OSError):  # until the process has closed its end
            while select.select([terminal], [], [], 40)[0] and (piece := os.read(terminal, 65536)):
                seen += piece
        os.close(terminal)
        status = os.waitpid(pid, 0)[1]
        first.send_signal(signal.SIGINT)
        first.communicate(timeout=30)

    assert os.waitstatus_to_exitcode(status) == 2
    assert b"den is already running on this device" in seen
    assert b"meshwit up --name NAME" in seen


@pytest.mark.processes
@posix
def test_no_code_prompt_without_terminal(home):
    with foreground(home, "--name", "waits") as process:
        assert process.stderr is not None
        lines = [process.stderr.readline() for _ in range(3)]
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=30)

    assert "found the mesh anna@den" in lines[0]
    assert "otter violin" in lines[1]
    assert "meshwit approve" in lines[2]
    assert process.returncode == 0


class Terminal:
    """A terminal in which `meshwit up` runs with these options."""

    def __init__(self, *words: str) -> None:
        import pty  # noqa: PLC0415  there is none on Windows

        self.pid, self.descriptor = pty.fork()
        if self.pid == 0:
            os.environ["TERM"] = "xterm"
            os.execv(sys.executable, [*FAKE_UP, *words])
        self.seen = b""

    def reads(self, text: str) -> None:
        while text.encode() not in self.seen:
            assert select.select([self.descriptor], [], [], 40)[0], self.seen
            self.seen += os.read(self.descriptor, 65536)
        self.seen = self.seen.partition(text.encode())[2]

    def types(self, text: str) -> None:
        os.write(self.descriptor, text.encode())

    def __enter__(self) -> Terminal:
        return self

    def __exit__(self, *_: object) -> None:
        """What runs there has ended by itself, without an error."""
        with contextlib.suppress(OSError):  # until the process has closed its end
            while select.select([self.descriptor], [], [], 40)[0] and os.read(self.descriptor, 65536):
                pass
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGTERM)
        os.close(self.descriptor)
        assert os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1]) == 0


@pytest.mark.processes
@posix
def test_code_prompt_then_table(home):
    """A wrong code first; then the right one, the table, Ctrl-C."""
    with Terminal("--home", str(home), "--name", "asks") as terminal:
        terminal.reads("found the mesh anna@den")
        terminal.reads("code: ")
        terminal.types("1-no-way\n")
        terminal.reads("wrong code")
        terminal.reads("code: ")
        terminal.types("41-otter-violin\n")
        terminal.reads("joined anna@den")
        terminal.reads("1 of 1 peer alive")
        terminal.reads("Ctrl-C stops this peer")
        terminal.types("\x03")
        terminal.reads("stopping")


@pytest.mark.processes
@posix
def test_code_prompt_for_background_peer(home):
    with Terminal("--home", str(home), "--name", "asks", "--background") as terminal:
        terminal.reads("found the mesh anna@den")
        terminal.reads("code: ")
        terminal.types("1-no-way\n")
        terminal.reads("opens nothing")
        terminal.reads("code: ")
        terminal.types("41-otter-violin\n")
        terminal.reads("joined anna@den")
        terminal.reads("the peer runs in the background")
    assert len(find_all(home)[0]) == 1


@pytest.mark.processes
@posix
def test_empty_code_waits_in_background(home):
    with Terminal("--home", str(home), "--name", "asks", "--background") as terminal:
        terminal.reads("code: ")
        terminal.types("\n")
        terminal.reads("the peer waits in the background")
    (process,) = list_waiting(home)
    process.terminate()
    process.wait(30)


@pytest.mark.processes
@posix
def test_closing_terminal_at_prompt_exits(home):
    import pty  # noqa: PLC0415  there is none on Windows

    pid, terminal = pty.fork()
    if pid == 0:
        os.execv(sys.executable, [*FAKE_UP, "--home", str(home), "--name", "asks"])
    seen = b""
    while b"code: " not in seen:
        assert select.select([terminal], [], [], 40)[0], seen
        seen += os.read(terminal, 65536)
    os.close(terminal)
    try:
        until(lambda: os.waitpid(pid, os.WNOHANG)[0] == pid)
    except BaseException:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        raise


# --- in the background -------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_background_peer_persists_and_logs(home):
    started = start_in_background(UpOptions(home=home, name="den"), background(home, "den"))

    assert started.folder == home / "peers" / "1"
    found = find_all(home)[0]
    assert [one.client.folder for one in found] == [started.folder]
    until(lambda: Path(started.log).exists())
    found[0].client.down()
    until(lambda: "stopped" in Path(started.log).read_text())
    assert started.log == str(home / "peers" / "1" / "peer.log")


@pytest.mark.processes
def test_background_log_is_rotated(home):
    log = Path(start_in_background(UpOptions(home=home, name="den"), background(home, "den")).log)
    older = log.with_name("peer.log.1")
    with log.open("a") as file:
        file.write("months of lines\n" * (LOG_BYTES_MAX // 10))

    find_all(home)[0][0].client.down()

    until(lambda: older.exists() and log.exists() and "stopped" in log.read_text())
    assert "months of lines" in older.read_text() and "months of lines" not in log.read_text()


@pytest.mark.processes
def test_background_error_is_propagated(home):
    with pytest.raises(CommandError) as raised:
        start_in_background(UpOptions(home=home), background(home, "fails"))

    assert (raised.value.message, raised.value.hint) == ("the port 7946 is taken", "take another: --port 7947")
    assert raised.value.code == ExitCode.FAILED


@pytest.mark.processes
def test_a_bug_in_the_background_process_is_shown(home):
    with pytest.raises(CommandError, match="bug in meshwit") as raised:
        start_in_background(UpOptions(home=home), background(home, "breaks"))

    assert raised.value.code == ExitCode.BUG


@pytest.mark.processes
def test_background_start_is_non_interactive(home, capsys):
    started = start_in_background(UpOptions(home=home), background(home, "waits"))
    process = psutil.Process(started.pid)

    assert started.folder is None
    assert process.is_running()
    said = capsys.readouterr().err
    assert "this device shows: otter violin" in said
    assert "meshwit approve" in said
    assert "without --background, to type a code" in said
    process.terminate()
    process.wait(30)


@pytest.mark.processes
def test_pending_background_peer_is_shown_and_stoppable(home, cli):
    """It answers nobody yet: without that it would wait for ever, unseen."""
    started = start_in_background(UpOptions(home=home), background(home, "waits"))
    process = psutil.Process(started.pid)

    assert "still waiting to join a mesh" in cli("peers", "--home", str(home)).stderr
    done = cli("down", "--home", str(home))
    assert done.returncode == 0
    assert "stopped the peer that waited" in done.stderr
    assert not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    assert "no peer is running" in cli("down", "--home", str(home)).stderr


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "command",
    [
        ["-m", "meshwit", "run", "one.wit"],
        ["-c", "import meshwit; print(meshwit.Executor().submit(abs, -7).result())"],
        ["-c", "import meshwit; print(meshwit.run(open('one.wit').read()))"],
    ],
    ids=["the command", "an executor", "a script from Python"],
)
def test_job_beside_pending_peer_runs_alone(home, tmp_path, command):
    (tmp_path / "one.wit").write_text("Job:One() { Return(7); }")
    process = psutil.Process(start_in_background(UpOptions(home=home), background(home, "waits")).pid)
    try:
        environment = os.environ | {"MESHWIT_HOME": str(home)}
        done = subprocess.run([sys.executable, *command], cwd=tmp_path, env=environment, capture_output=True, text=True)
    finally:
        process.terminate()
        process.wait(30)
    assert "7" in done.stdout
    assert done.stderr.count("works alone: its peer is still waiting to join a mesh") == 1


def test_reused_pid_is_left_alone(home):
    home.mkdir()
    for name, content in (("1", b"torn"), ("2", b'{"pid": %d, "started_at": 1.0}' % os.getpid())):
        (home / f"waiting-{name}.json").write_bytes(content)

    assert list_waiting(home) == []
    assert list(home.iterdir()) == []


@pytest.mark.processes
@posix
def test_new_peer_replaces_pending_one(home):
    started = start_in_background(UpOptions(home=home), background(home, "waits"))
    with foreground(home, "--name", "fails") as process:
        _, err = process.communicate(timeout=60)

    assert "takes its place" in err
    assert not psutil.pid_exists(started.pid)


# --- the log -----------------------------------------------------------------------------------------------------


def test_a_log_never_grows_beyond_its_limit(tmp_path):
    log = LogFile(tmp_path / "new" / "peer.log", bytes_max=100)
    for number in range(100):
        print(f"line {number}", file=log)
    print("\ud800 é", file=log)

    assert log.path.stat().st_size <= 120
    assert log.path.with_name("peer.log.1").stat().st_size <= 120
    assert "line 99" in log.path.read_text()
    assert sorted(path.name for path in (tmp_path / "new").iterdir()) == ["peer.log", "peer.log.1"]


def test_unwritable_log_is_not_fatal(tmp_path):
    (tmp_path / "file").write_text("")
    print("lost", file=LogFile(tmp_path / "file" / "peer.log"))


@pytest.mark.processes
@posix
def test_restart_keeps_process_and_joins(home, monkeypatch):
    monkeypatch.setenv("MESHWIT_INVITE", "into a mesh that was merged since")
    with foreground(home, "--name", "again", "--new", "--invite", "x") as process:
        until(lambda: find_all(home)[0])
        assert find_all(home)[0][0].client.runtime.pid == process.pid
