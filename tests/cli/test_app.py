"""The command as a whole: help, version, unknown commands, bugs."""

import json
import os
import shutil
import signal
import subprocess
import sys

import pytest
from cli_process import ROOT, environment

from tests.portability import needs_posix

pytestmark = [pytest.mark.processes, pytest.mark.also_in("lowest")]

COMMANDS = ("run", "check", "fmt", "activities", "new", "version")


def test_help_lists_the_commands_and_exit_codes(cli):
    done = cli("--help")

    assert done.returncode == 0
    for command in COMMANDS:
        assert command in done.stdout
    assert "130  cancelled" in done.stdout


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_help(cli_in_process, command):
    done = cli_in_process(command, "--help")

    assert done.returncode == 0
    assert "Usage: " in done.stdout


def test_help_imports_no_command_and_nothing_heavy():
    done = subprocess.run(
        [sys.executable, "-X", "importtime", "-m", "meshwit", "--help"],
        env=environment(),
        capture_output=True,
        text=True,
        check=True,
    )
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}

    assert "meshwit.cli.app" in imported
    assert not imported & {f"meshwit.cli.commands.{command}" for command in COMMANDS}
    assert not imported & {"rich", "numpy", "msgspec", "anyio", "asyncio", "meshwit.lang", "meshwit.plugins"}


def test_version(cli):
    assert cli("version").stdout.startswith("meshwit ")
    assert cli("--version").stdout == cli("version").stdout
    assert json.loads(cli("version", "--json").stdout)["python"]


@pytest.mark.parametrize(("words", "hint"), [(("chek",), "check`"), (("job.wit",), "run job.wit`")])
def test_unknown_command_gets_suggestion(cli, words, hint):
    done = cli(*words)

    assert done.returncode == 2
    assert hint in done.stderr


def test_no_command_shows_the_help(cli):
    done = cli()

    assert "Usage: " in done.stdout + done.stderr


@pytest.mark.parametrize("instruction", ["bash_complete", "zsh_complete", "fish_complete", "complete_powershell"])
def test_completion_knows_the_commands(cli, instruction):
    env = {
        "_MESHWIT_COMPLETE": instruction,
        "COMP_WORDS": "meshwit ",
        "COMP_CWORD": "" if instruction == "fish_complete" else "1",  # fish passes the word itself
        "_TYPER_COMPLETE_ARGS": "meshwit ",
    }

    done = subprocess.run(
        [sys.executable, "-c", "import sys; sys.argv[0] = 'meshwit'; from meshwit.cli import main; main()"],
        env=environment() | env,
        capture_output=True,
        text=True,
    )

    assert "activities" in done.stdout, done.stderr


@pytest.mark.skipif(shutil.which("bash") is None, reason="there is no bash")
@needs_posix("shell scripts as programs")
def test_bash_completes_commands_after_the_installation(tmp_path):
    (tmp_path / ".bashrc").write_text("export MINE=1")  # without an end of line
    folder = tmp_path / "bin"
    folder.mkdir()
    (folder / "meshwit").write_text(f'#!/bin/sh\nexec "{sys.executable}" -m meshwit "$@"\n')
    (folder / "meshwit").chmod(0o755)
    script = """
        meshwit --install-completion && meshwit --install-completion
        source ~/.bashrc
        COMP_WORDS=(meshwit re) COMP_CWORD=1
        _meshwit_completion meshwit re meshwit
        echo "$MINE: ${COMPREPLY[@]}"
    """
    env = environment() | {"HOME": str(tmp_path), "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}"}

    done = subprocess.run(["bash", "--norc", "-c", script], env=env, capture_output=True, text=True)

    assert done.stdout.splitlines()[-1:] == ["1: render result resume rest"], done.stderr
    assert (tmp_path / ".bashrc").read_text().count("source") == 1


@pytest.mark.parametrize(
    ("module", "expected"),
    [
        ("raise RuntimeError('no such device')", "no such device"),
        ("", "has no attribute"),
        ("Broken = int", "is not a controller"),
        (
            "from meshwit.plugins import Controller, activity\n"
            "class Broken(Controller):\n    @activity\n    def F(self, x): ...",
            "has no annotation",
        ),
    ],
)
@pytest.mark.sample(1)
def test_a_broken_controller_is_named_and_the_rest_works(cli, tmp_path, module, expected):
    about = tmp_path / "site" / "broken-1.0.dist-info"
    about.mkdir(parents=True)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: broken\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\nbroken = broken_controller:Broken\n")
    (tmp_path / "site" / "broken_controller.py").write_text(module)
    path = f"{tmp_path / 'site'}{os.pathsep}{ROOT}"

    done = cli("activities", env={"PYTHONPATH": path})

    assert done.returncode == 0
    assert "Grid" in done.stdout
    (line,) = done.stderr.splitlines()[:-1]
    assert line.startswith("the controller broken_controller:Broken is disabled until it is fixed: ")
    assert expected in line

    alone = {"PYTHONPATH": path, "MESHWIT_HOME": str(tmp_path / "home"), "MESHWIT_MULTICAST": "off"}
    try:
        assert line in cli("up", "--new", "--background", env=alone | {"MESHWIT_INTERFACES": "lo"}).stderr
    finally:
        cli("down", env=alone)


@pytest.mark.skipif(sys.platform == "win32", reason="there is no such device, and no way to close a stream")
@pytest.mark.parametrize(
    ("redirection", "code", "expected"), [(">/dev/full", 1, "No space left"), (">&-", 0, "completed")]
)
def test_unwritable_output_is_not_reported_as_bug(tmp_path, redirection, code, expected):
    if "full" in redirection and not os.path.exists("/dev/full"):
        pytest.skip("no /dev/full")
    (tmp_path / "job.wit").write_text('Job:A() { String:text = "x"; Trace(text); }')
    command = f'"{sys.executable}" -m meshwit run job.wit {redirection}'

    done = subprocess.run(command, shell=True, cwd=tmp_path, env=environment(), stderr=subprocess.PIPE, text=True)

    assert done.returncode == code, done.stderr
    assert expected in done.stderr
    assert "bug" not in done.stderr
    assert ("the destination disk is full: free some space" in done.stderr) == ("full" in redirection)


@pytest.mark.skipif(sys.platform == "win32", reason="there is no Ctrl-Z")
def test_unbuffered_output_survives_suspension(tmp_path):
    (tmp_path / "job.wit").write_text("Job:A() { Return(Int.Range(0, 200000)); }")
    command = [sys.executable, "-u", "-m", "meshwit", "run", "job.wit", "--json"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(), stdout=subprocess.PIPE) as process:
        begun = process.stdout.read(1)
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        process.send_signal(signal.SIGCONT)
        assert json.loads(begun + process.stdout.read())["returned"] == [list(range(200_000))]


def test_a_missing_argument_is_a_usage_error(cli):
    done = cli("install")
    assert done.returncode == 2 and "Missing argument" in done.stderr
