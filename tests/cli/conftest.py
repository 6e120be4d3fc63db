"""The command line in a folder of its own, as a process or within this one."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cli_process import NO_HOME, environment

from meshwit.cli.app import meshwit, report
from meshwit.client.errors import CommandError
from meshwit.peer.exec import process_start

Cli = Callable[..., "subprocess.CompletedProcess[str]"]


@pytest.fixture(autouse=True)
def _end_early_workers() -> Iterator[None]:
    """End the unused workers of a command that ran in this process, as the end of its own process would.

    Otherwise the next pool of any module adopts them, with the variables and the folder of the test that started them.
    """
    yield
    while process_start._early:
        process = process_start._early.pop()
        process.popen.kill()
        process.popen.wait()
        for descriptor in (process.to_worker, process.from_worker, process.lifeline):
            if descriptor >= 0:
                os.close(descriptor)


@pytest.fixture
def cli(tmp_path: Path) -> Cli:
    """`cli("check", "a.wit")` runs it in `tmp_path`."""

    def run(*arguments: str, input: str = "", env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-m", "meshwit", *arguments],
            cwd=tmp_path,
            env=environment() | (env or {}),
            input=input,
            capture_output=True,
            text=True,
            timeout=120,
        )

    return run


@pytest.fixture
def cli_in_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Cli:
    """Like `cli`, but far quicker. It suits commands that only check their arguments or ask a peer."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MESHWIT_HOME", str(NO_HOME))
    monkeypatch.setenv("NO_COLOR", "1")

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        with pytest.raises((SystemExit, CommandError)) as ended:
            meshwit(args=list(arguments), prog_name="meshwit", windows_expand_args=False)
        if isinstance(ended.value, CommandError):
            report(ended.value)
        return subprocess.CompletedProcess(arguments, ended.value.code, *capsys.readouterr())

    return run


@pytest.fixture
def script(tmp_path: Path) -> Callable[[str], str]:
    """`script(text)` writes `job.wit` and gives its name."""

    def write(text: str, name: str = "job.wit") -> str:
        (tmp_path / name).write_text(text)
        return name

    return write
