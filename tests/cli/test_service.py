"""What the service is, on every system, as text; and that `meshwit service` plans it with the options it was given."""

import json
import os
import plistlib
import re
import shlex
import sys
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import click
import pytest

from meshwit.cli.commands import service
from meshwit.cli.commands.service import check_options
from meshwit.cli.restarted import run_restarted
from meshwit.client.device import login_service
from meshwit.client.errors import CommandError
from meshwit.system.login_services import (
    Account,
    peer_variables,
    plan,
    quote_for_systemd,
    quote_for_windows,
    systemd_unit,
)
from meshwit.system.macos import MacOS
from meshwit.system.windows import Windows

COMMAND = ["/opt/my python/bin/python", "-m", "meshwit", "up", "--slots", "4", "--property", "site=50% $HOME"]
WINDOWS = [r"C:\Program Files\Python\python.exe", "-m", "meshwit", "up", "--name", "anna & otto", "--home", r"D:\my\\"]
ACCOUNT = Account("/home/anna", 1000, "anna")


def test_systemd():
    made = plan("linux", COMMAND, ACCOUNT)
    text = made.content.decode()

    assert str(made.path) == "/home/anna/.config/systemd/user/meshwit.service"
    assert (
        'ExecStart="/opt/my python/bin/python" -m meshwit up --slots 4 --property "site=50%% $$HOME" --plain\n' in text
    )
    assert "Restart=on-failure\n" in text
    assert "RestartPreventExitStatus=2\n" in text
    assert "OOMPolicy=continue\n" in text
    assert "WantedBy=default.target\n" in text
    assert made.install[-1] == ("systemctl", "--user", "restart", "meshwit.service")
    assert made.stop == (("systemctl", "--user", "disable", "--now", "meshwit.service"),)
    assert "enable-linger" in made.hint


def test_systemd_honours_config_home():
    made = plan("linux", COMMAND, Account("/home/anna", 1000, "anna", "/etc/anna"))

    assert str(made.path) == "/etc/anna/systemd/user/meshwit.service"


@pytest.mark.parametrize(
    ("word", "quoted"),
    [
        ("plain-1.2=/x:y,z@", "plain-1.2=/x:y,z@"),
        ("", '""'),
        ("a b", '"a b"'),
        ('a"b\\c', '"a\\"b\\\\c"'),
        ("100%", '"100%%"'),
        ("$HOME", '"$$HOME"'),
        (";", '";"'),
        ("a\nb", '"a\\x0ab"'),
    ],
)
def test_systemd_options_are_escaped(word, quoted):
    assert quote_for_systemd(word) == quoted
    assert "\n" not in re.search(r"ExecStart=(.*)", systemd_unit(["x", word]))[1]


def test_launchd():
    made = plan("macos", COMMAND, Account("/Users/anna", 501, "anna"))
    agent = plistlib.loads(made.content)

    assert str(made.path) == "/Users/anna/Library/LaunchAgents/meshwit.peer.plist"
    assert agent["Label"] == "meshwit.peer"
    assert agent["ProgramArguments"] == [*COMMAND, "--log"]
    assert agent["RunAtLoad"] is True
    assert agent["KeepAlive"] == {"SuccessfulExit": False}
    assert made.install[-1] == ("launchctl", "bootstrap", "gui/501", str(made.path))
    assert made.stop == (("launchctl", "bootout", "gui/501/meshwit.peer"),)
    assert made.patience_s >= 10
    assert "LimitLoadToSessionType" not in agent


def test_launchd_without_a_screen():
    made = plan("macos", COMMAND, Account("/Users/anna", 501, "anna", screen=False))

    assert made.install[-1] == ("launchctl", "bootstrap", "user/501", str(made.path))
    assert plistlib.loads(made.content)["LimitLoadToSessionType"] == "Background"


@pytest.mark.processes
def test_restarts_only_on_failure(tmp_path):
    program = f"import pathlib, sys; at = pathlib.Path({str(tmp_path / 'log')!r}).open('a'); at.write('x'); at.close()"
    program += f"; sys.exit(0 if pathlib.Path({str(tmp_path / 'log')!r}).stat().st_size == 3 else 1)"

    assert run_restarted([sys.executable, "-c", program], 0.0) == 0
    assert (tmp_path / "log").read_text() == "xxx"
    assert run_restarted([sys.executable, "-c", "import sys; sys.exit(2)"], 0.0) == 2


STATES = {"active\n": 0, "inactive\n": 3, "activating\n": 3, "failed\n": 3}


@pytest.mark.processes
@pytest.mark.parametrize(("answer", "code"), STATES.items())
@pytest.mark.skipif(sys.platform != "linux", reason="the commands are those of systemd")
def test_status_reflects_peer(cli, tmp_path, answer, code):
    """A systemctl that answers as systemd does: in the tests there is no session of systemd."""
    unit = tmp_path / ".config/systemd/user/meshwit.service"
    unit.parent.mkdir(parents=True)
    unit.touch()
    stand_in = tmp_path / "systemctl"
    stand_in.write_text(
        f"#!/bin/sh\ncase $2 in is-active) printf '{answer}'; exit {code};; esac\necho meshwit.service\n"
    )
    stand_in.chmod(0o755)
    places = {"HOME": str(tmp_path), "XDG_CONFIG_HOME": "", "PATH": f"{tmp_path}:{os.environ['PATH']}"}

    done = cli("service", "status", "--json", env=places)
    assert json.loads(done.stdout)["running"] is (code == 0)
    assert done.returncode == (0 if code == 0 else 1)


def test_windows():
    made = plan("windows", WINDOWS, Account(r"C:\Users\anna", 0, r"DEN\anna"))
    text = made.content.decode("utf-16")
    task = ElementTree.fromstring(text)
    space = "{http://schemas.microsoft.com/windows/2004/02/mit/task}"

    assert str(made.path) == r"C:\Users\anna\AppData\Local\meshwit\service.xml"
    assert made.content[:2] in (b"\xff\xfe", b"\xfe\xff")
    assert task.findtext(f".//{space}LogonTrigger/{space}UserId") == r"DEN\anna"
    assert task.findtext(f".//{space}Command") == r"C:\Program Files\Python\pythonw.exe"
    assert (
        task.findtext(f".//{space}Arguments") == r'-m meshwit.cli.restarted --name "anna & otto" --home D:\my\\ --log'
    )
    assert task.findtext(f".//{space}Priority") == "4"
    assert task.findtext(f".//{space}RunLevel") == "LeastPrivilege"
    assert task.findtext(f".//{space}ExecutionTimeLimit") == "PT0S"
    assert made.install[0][:4] == ("schtasks", "/Create", "/TN", "meshwit")
    assert made.stop[0][1:] == ("-m", "meshwit", "down", "--home", "D:\\my\\\\")


@pytest.mark.parametrize(
    ("word", "quoted"),
    [("a", "a"), ("", '""'), ("a b", '"a b"'), ('a"b', r'"a\"b"'), ("a b\\", '"a b\\\\"'), ('a\\"b', r'"a\\\"b"')],
)
def test_windows_arguments_are_quoted(word, quoted):
    assert quote_for_windows(word) == quoted


@pytest.mark.processes
def test_invalid_options_fail_at_install(cli):
    done = cli("service", "install", "--dry-run", "--", "--slots", "many")
    assert done.returncode == 2
    assert "--slots" in done.stderr

    done = cli("service", "install", "--dry-run", "--", "--invite", "x")
    assert done.returncode == 2
    assert "join with it once" in done.stderr


def test_the_service_keeps_its_options_and_the_home(monkeypatch, tmp_path):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    assert check_options(["--slots", "4", "--plain"]) == ["--slots", "4", "--home", str(tmp_path)]
    assert check_options(["--home", "/x"]) == ["--home", "/x"]

    monkeypatch.setenv("MESHWIT_INVITE", "token")
    assert check_options([]) == ["--home", str(tmp_path)]
    with pytest.raises(CommandError, match="--background"):
        check_options(["--background"])


@pytest.mark.processes
@pytest.mark.skipif(sys.platform not in ("linux", "darwin", "win32"), reason="no service is known for this system")
def test_a_dry_run_shows_everything_and_does_nothing(cli, tmp_path):
    places = {"HOME": str(tmp_path), "USERPROFILE": str(tmp_path), "XDG_CONFIG_HOME": "", "MESHWIT_HOME": ""}
    done = cli("service", "install", "--dry-run", "--", "--slots", "4", env=places)

    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert lines[0].startswith(f"write {tmp_path}")
    assert all(line.startswith("run ") and shlex.split(line) for line in lines[1:])
    assert list(Path(tmp_path).iterdir()) == []
    assert json.loads(cli("service", "remove", "--dry-run", "--json", env=places).stdout)["state"] == "planned"
    assert "--slots" in cli("service", "print", "--", "--slots", "4", env=places).stdout

    done = cli("service", "status", env=places)
    assert done.returncode == 1
    assert "meshwit service install" in done.stderr
    assert cli("service", "remove", env=places).returncode == 1


# --- macOS and Windows were never run: these are the calls that are made there, to programs that stand in --------


@pytest.fixture
def system(tmp_path, monkeypatch) -> Callable[[str, str], Path]:
    """`system("darwin", lines)`: the programs of that system are these lines of sh. Gives the file of their calls."""
    if sys.platform == "win32":
        pytest.skip("the stand-ins are scripts of sh")

    def play(platform: str, lines: str) -> Path:
        calls = tmp_path / "calls"
        for name in ("launchctl", "schtasks", "powershell"):
            (tmp_path / name).write_text(f'#!/bin/sh\necho "{name} $*" >> calls\n{lines}\n')
            (tmp_path / name).chmod(0o755)
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
        monkeypatch.setattr(login_service, "SYSTEM", {"darwin": MacOS, "win32": Windows}[platform]())
        monkeypatch.setattr(login_service, "TRY_AGAIN_S", 0.0)
        return calls

    return play


@pytest.mark.processes
def test_launchd_retries_after_bootout(system, capsys):
    calls = system("darwin", '[ $1 != bootstrap ] || [ $(grep -c "^launchctl bootstrap" calls) -ge 3 ] || exit 5')

    service.install(as_json=True)

    assert json.loads(capsys.readouterr().out)["state"] == "installed"
    verbs = [line.split()[1] for line in calls.read_text().splitlines()]
    assert verbs == ["print", "bootout", "enable", "bootstrap", "bootstrap", "bootstrap"]


@pytest.mark.processes
@pytest.mark.parametrize(("code", "domain", "session"), [(0, "gui", None), (125, "user", "Background")])
def test_launchd_detects_gui_session(system, capsys, code, domain, session):
    calls = system("darwin", f"case $2 in gui/*) exit {code};; esac")

    service.install(as_json=True)

    agent = Path(json.loads(capsys.readouterr().out)["file"])
    first, *_, last = calls.read_text().splitlines()
    assert first == f"launchctl print gui/{os.getuid()}"
    assert last == f"launchctl bootstrap {domain}/{os.getuid()} {agent}"
    assert plistlib.loads(agent.read_bytes()).get("LimitLoadToSessionType") == session


@pytest.mark.processes
@pytest.mark.parametrize(
    ("platform", "answer", "running"),
    [
        ("darwin", "state = running", True),
        ("darwin", "state = not running", False),
        ("darwin", "state = spawn scheduled", False),
        ("win32", "Running", True),
        ("win32", "Ready", False),
        ("win32", "Disabled", False),
    ],
)
def test_status_reflects_peer_on_macos_and_windows(system, capsys, platform, answer, running):
    """Both end with 0 for a service whose peer is dead, and schtasks answers in the language of the system."""
    system(platform, f"case $0 in *schtasks) echo 'Status: Bereit';; *) echo '{answer}';; esac")
    file = Path(login_service.plan_service([]).path)
    file.parent.mkdir(parents=True)
    file.touch()

    code = 0
    try:
        service.status(as_json=True)
    except click.exceptions.Exit as end:
        code = end.exit_code

    output = json.loads(capsys.readouterr().out)
    assert (output["installed"], output["running"], code) == (True, running, 0 if running else 1)


def test_a_service_keeps_the_variables_that_configure_a_peer(monkeypatch):
    wanted = {"PATH": "/opt/homebrew/bin:/a b/$x/5%", "CUDA_VISIBLE_DEVICES": "", "UV_INDEX_URL": "http://i/?a=1&b"}
    shell = wanted | {"AWS_SECRET_ACCESS_KEY": "secret", "MESHWIT_INVITE": "token", "SSH_AUTH_SOCK": "/tmp/s"}
    account = ACCOUNT._replace(variables=peer_variables(shell))
    assert plistlib.loads(plan("macos", COMMAND, account).content)["EnvironmentVariables"] == wanted
    unit = plan("linux", COMMAND, account).content.decode()
    assert re.findall("Environment=(.*)", unit) == [
        "CUDA_VISIBLE_DEVICES=",
        '"PATH=/opt/homebrew/bin:/a b/$x/5%%"',
        '"UV_INDEX_URL=http://i/?a=1&b"',
    ]
    assert "restarted CUDA_VISIBLE_DEVICES= " in plan("windows", WINDOWS, account).content.decode("utf-16")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "GPU-chosen")
    assert "GPU-chosen" in login_service.plan_service([]).content.replace(b"\0", b"").decode("latin-1")
