"""Follows the README and the tutorial on two real devices, in each shell, and compares the output with what they show.

A `console` block runs on the page's first device, or on the one that `on=NAME` names. The lines are pasted unchanged.
Only the film's number of samples is lowered, in the script, so that it takes seconds instead of minutes.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.examples.example_runner import EXAMPLES
from tests.examples.terminals import PATIENCE_S, SHELLS, Terminal
from tests.file_view.user_hosts import Desk, desk_of
from tests.mesh.devices import wait_for
from tests.portability import find_program, require_mitsuba
from tests.test_docs import ROOT, blocks, commands

pytestmark = pytest.mark.long

SET_HOST_NAME = "import os, socket, sys; socket.sethostname(sys.argv[1]); os.execvp(sys.argv[2], sys.argv[2:])"
JOIN_CODE = re.compile(r"\d+-[a-z]+-[a-z]+")
VARIABLE_PARTS = {
    JOIN_CODE: "CODE",
    re.compile(r"[\d.]+ (?:ms|s|min)\b(?: \d+ s\b)?"): "TIME",
    re.compile(r"[\d.]+ [kM]?B\b"): "SIZE",
    re.compile(r"\d+ on (?:laptop|den)(?:, \d+ on (?:laptop|den))?"): "PLACES",
    re.compile(r"den \d+, laptop \d+|laptop \d+, den \d+"): "BOTH",
}
GAIN = re.compile(r"; about [^;]* alone[^;]*")
"""A job that one device has finished before the other could help has no such part in its closing line."""
MAKE_SCENE = """
import bpy, os
scene = bpy.context.scene
scene.render.engine, scene.cycles.samples, scene.cycles.use_denoising = "CYCLES", 1, False
scene.render.resolution_percentage, scene.render.filepath = 2, "//frames/"
bpy.ops.wm.save_as_mainfile(filepath=os.path.abspath("shot.blend"))
"""


class Step(NamedTuple):
    """A command of a page, with the lines that are shown below it."""

    device: str
    command: str
    shown: list[str]

    def find_missing(self, output: str) -> list[str]:
        """Return the shown lines that the output lacks, or has in another order."""
        remaining = iter(map(generalize, output.splitlines()))
        expected = [line for line in self.shown if line != "…"]
        return [line for line in expected if generalize(line) not in remaining]

    def check(self, output: str) -> None:
        assert not self.find_missing(output), f"`{self.command}` printed:\n{output}"


def generalize(line: str) -> str:
    line = GAIN.sub("", line)
    for pattern, name in VARIABLE_PARTS.items():
        line = pattern.sub(name, line)
    return line.rstrip()


def list_steps(page: str, first_device: str) -> list[Step]:
    steps = []
    for block in blocks():
        if block.page == ROOT / page and block.language == "console":
            device = next((word[3:] for word in block.words if word.startswith("on=")), first_device)
            steps += [Step(device, command, shown) for command, shown in commands(block.text)]
    return steps


class Reader:
    """A person with a terminal on each device."""

    def __init__(self, shell: str, desk: Desk, stack: contextlib.ExitStack) -> None:
        self.desk, self._shell, self._stack = desk, shell, stack
        self.terminals = {device.name: self.open_terminal(device.name) for device in desk.devices}
        self._code = ""

    def open_terminal(self, name: str) -> Terminal:
        (device,) = (device for device in self.desk.devices if device.name == name)
        return self._stack.enter_context(Terminal(self._shell, device.user_home, device.environment, device.popen))

    def follow(self, step: Step) -> None:
        """Paste a command, and type the latest join code if it asks for one. It must succeed."""
        terminal = self.terminals[step.device]
        terminal.paste(step.command)
        if any(line.startswith("code: ") for line in step.shown):
            terminal.wait_for("code: $")
            terminal.type(f"{self._code}\n")
        code, output = terminal.finish()
        assert code == 0, f"`{step.command}` printed:\n{output}"
        step.check(output)
        if found := JOIN_CODE.match(output):
            self._code = found[0]

    def watch(self, step: Step) -> None:
        """Repeat a status command until it shows what the page does."""
        limit = time.monotonic() + PATIENCE_S
        while True:
            output = self.terminals[step.device].run(step.command).output
            if not step.find_missing(output) or "completed" in output or time.monotonic() > limit:
                return step.check(output)


@contextlib.contextmanager
def open_reader(
    shell: str, names: tuple[str, str], *, prefix: tuple[str, ...] = (), blender: str = ""
) -> Iterator[Reader]:
    """Yield a reader whose two devices have no peers yet. The second has no ffmpeg, make or compiler."""

    def prepare(desk: Desk) -> None:
        for device, name in zip(desk.devices, names, strict=True):
            desk.configure(device, is_bare=False)
            device.name, device.blender = name, blender
            device.variables |= {"USER": "anna", "LOGNAME": "anna"}
            device.prefix = [*prefix, "unshare", "--uts", sys.executable, "-IS", "-c", SET_HOST_NAME, name]
        desk.devices[1].account.disabled += filter(None, map(shutil.which, ("ffmpeg", "make", "cc")))

    find_program(shell)
    require_mitsuba()
    with desk_of(2, prepare=prepare, has_peers=False) as desk, contextlib.ExitStack() as stack:
        yield Reader(shell, desk, stack)


def lower_samples(script: Path, samples: int) -> None:
    text = script.read_text()
    assert "samples = 16" in text
    script.write_text(text.replace("samples = 16", f"samples = {samples}"))


@pytest.fixture(scope="module", params=SHELLS)
def shell(request):
    return request.param


# --- README --------------------------------------------------------------------------------------------------------


def prepare_film(folder: Path) -> list[str]:
    shutil.copytree(EXAMPLES, folder / "examples")
    lower_samples(folder / "examples" / "film.wit", 1)
    return ["film.mp4"]


def prepare_clips(folder: Path) -> list[str]:
    source = ["-f", "lavfi", "-i", "testsrc=duration=0.2", "-c:v", "mjpeg"]
    subprocess.run([find_program("ffmpeg"), "-v", "error", *source, folder / "clip 0.mov"], check=True)
    for number in range(1, 8):
        shutil.copy(folder / "clip 0.mov", folder / f"clip {number}.mov")
    return [f"clip {number}.mp4" for number in range(8)]


def prepare_build(folder: Path) -> list[str]:
    find_program("make")
    find_program("cc")
    shutil.copytree(EXAMPLES / "primes", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.o", "primes"))
    return ["primes"]


def prepare_scene(folder: Path) -> list[str]:
    command = [find_program("blender"), "--background", "--factory-startup", "--python-expr", MAKE_SCENE]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
    return [f"frames/000{number}.png" for number in range(1, 5)]


INPUTS = {"run": prepare_film, "each": prepare_clips, "make": prepare_build, "render": prepare_scene}
"""For each command, a function that writes its inputs and returns the files that it must create."""
README = list_steps("README.md", "laptop")
JOINING = [step for step in README if step.command.split()[1] in ("up", "invite")]
EXAMPLE_STEPS = {step.command.split()[1]: step for step in README if step not in JOINING}


@pytest.fixture(scope="module")
def joined_reader(shell):
    with open_reader(shell, ("laptop", "den"), blender=shutil.which("blender") or "") as reader:
        for step in JOINING:
            reader.follow(step)
        yield reader


@pytest.mark.main_path(shell="zsh", name="run")
@pytest.mark.parametrize("name", EXAMPLE_STEPS)
def test_readme(joined_reader, name):
    assert len(JOINING) + len(EXAMPLE_STEPS) == len(README), "two examples have the same command"
    folder = joined_reader.desk.shell(name).folder
    results = INPUTS[name](folder)
    joined_reader.desk.give(folder)
    joined_reader.follow(Step("laptop", f"cd {folder}", []))
    joined_reader.follow(EXAMPLE_STEPS[name])
    assert [result for result in results if not (folder / result).is_file()] == []


# --- tutorial ------------------------------------------------------------------------------------------------------


def test_tutorial(shell):
    up, invite, join, copy, start, before, after, result = list_steps("docs/tutorial.md", "den")
    # On one core, the film outlasts the next commands however fast or busy the machine is.
    core = max(os.sched_getaffinity(0)) if sys.platform == "linux" else 0
    with open_reader(shell, ("den", "laptop"), prefix=("taskset", "-c", str(core))) as reader:
        den, laptop = reader.desk.devices
        peer = reader.open_terminal("den")
        peer.paste(up.command)
        up.check(peer.wait_for("peers? alive").string)
        for step in (invite, join, copy):
            reader.follow(step)
        lower_samples(den.user_home / "film.wit", 4)
        reader.follow(start)
        reader.watch(before)

        peer.type("\x1c")  # Ctrl-\
        reader.watch(after)
        reader.follow(result)

        reader.follow(Step("den", "meshwit up --background", []))
        film, rescued = den.user_home / "film.mp4", (laptop.user_home / "rescued" / "film.mp4").read_bytes()
        wait_for(lambda: film.exists() and film.read_bytes() == rescued, "the film arrives", patience_s=PATIENCE_S)
        reader.follow(Step("den", "meshwit down", []))
