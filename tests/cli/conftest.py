"""The command line as a process of its own, in a folder of its own."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cli_process import environment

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
def script(tmp_path: Path) -> Callable[[str], str]:
    """`script(text)` writes `job.wit` and gives its name."""

    def write(text: str, name: str = "job.wit") -> str:
        (tmp_path / name).write_text(text)
        return name

    return write
