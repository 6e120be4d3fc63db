"""A Python caller continues when its local peer is killed."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mesh.devices import wait_for
from tests.mesh.video_jobs import Studio, install, studio_of
from tests.netlab import require_netlab

pytestmark = pytest.mark.processes

MAP = """
import sys
import time
from pathlib import Path

import meshwit

gate, notes = map(Path, sys.argv[1:])


def held(item):
    with notes.open("a") as file:
        file.write(f"{item}\\n")
    while not gate.exists():
        time.sleep(0.02)
    return item * 2


with meshwit.Executor() as executor:
    assert not executor.here
    print(list(executor.map(held, range(30))))
    print(executor.submit(len, "later").result())
"""
SEND = """
import sys

import meshwit

gate, notes = sys.argv[1:]
with meshwit.Executor() as executor:
    print(type(executor.submit("Studio.Send", 1, notes, gate).exception()).__name__)
"""


@pytest.fixture
def studio(tmp_path) -> Iterator[Studio]:
    require_netlab()
    with studio_of(["solo"], tmp_path, install(tmp_path / "installed")) as studio:
        yield studio


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("text", "expected", "times"),
    [(MAP, [str([item * 2 for item in range(30)]), "5"], 2), (SEND, ["PeerGoneError"], 1)],
)
def test_caller_survives_peer_kill(studio, tmp_path, text, expected, times):
    [site] = studio.sites
    program, gate, notes = (tmp_path / name for name in ("program.py", "gate", "notes"))
    program.write_text(text)
    notes.touch()
    running = site.popen(
        [sys.executable, str(program), str(gate), str(notes)],
        env=site.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    wait_for(lambda: begun(notes), "a call runs", site)
    site.kill()
    if times > 1:
        wait_for(lambda: len(begun(notes)) > 1, "the program runs its calls itself", site)
    gate.touch()
    out, err = running.communicate(timeout=60)
    assert (running.returncode, out.splitlines()) == (0, expected), err
    assert begun(notes).count(begun(notes)[0]) == times
    assert "the program continues alone" in err


def begun(notes: Path) -> list[str]:
    """The items whose calls have begun, as often as they have."""
    return [line.split()[0] for line in notes.read_text().splitlines()]
