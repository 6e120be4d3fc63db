"""Runs the manual's `console mesh` blocks as a reader would, in a shell on the first of two devices.

Every command must succeed, and print the lines shown below it in that order. Lines that contain `…` or begin with
`meshwit: ` are not compared, since summaries depend on timing. In a block marked `varies`, no line is compared.

Each block starts in a new folder that has `examples` and the files of its page.
"""

import shutil

import pytest

from tests.examples.example_runner import EXAMPLES
from tests.file_view.user_hosts import desk_of
from tests.test_docs import blocks, commands

pytestmark = pytest.mark.long
MESH_BLOCKS = [block for block in blocks() if block.language == "console" and "mesh" in block.words]
NEEDED_PROGRAMS = {"examples/beam": ["ccx"], "examples/clips": ["ffmpeg"], "examples/primes": ["make", "cc"]}


@pytest.fixture(scope="module")
def desk():
    def name_devices(desk):
        for device, name in zip(desk.devices, ("laptop", "den"), strict=True):
            device.name = name

    with desk_of(2, "--slots", "1", prepare=name_devices) as desk:
        yield desk


def skip_without_programs(block):
    for example, programs in NEEDED_PROGRAMS.items():
        if example in block.text and not all(map(shutil.which, programs)):
            pytest.skip(f"needs {' and '.join(programs)}")


def open_shell(desk, block):
    shell = desk.shell(f"{block.page.parent.name}-{block.page.stem}-{block.line}")
    shutil.copytree(EXAMPLES, shell.folder / "examples")
    for other in blocks():
        if other.page == block.page and other.file:
            (shell.folder / other.file).write_text(other.text, encoding="utf-8")
    desk.give(shell.folder)
    return shell


@pytest.mark.parametrize("block", MESH_BLOCKS, ids=lambda block: f"{block.page.name}:{block.line}")
def test_example_prints_what_the_manual_shows(desk, block):
    skip_without_programs(block)
    shell = open_shell(desk, block)
    for command, shown in commands(block.text):
        if command.startswith("cd "):
            shell.folder /= command.removeprefix("cd ")
            continue
        output = shell(f"set -eo pipefail; exec 2>&1\n{command}").stdout
        if "varies" in block.words:
            continue
        remaining = (line.rstrip() for line in output.splitlines())
        for line in shown:
            if "…" not in line and not line.startswith("meshwit: "):
                assert line in remaining, f"`{command}` printed:\n{output}"
