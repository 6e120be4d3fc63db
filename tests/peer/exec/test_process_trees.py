"""Memory of process trees: the list that Linux keeps and the search of other systems find the same processes."""

import subprocess
import sys
import time

import psutil
import pytest

from meshwit.peer.exec import process_trees
from meshwit.system import SYSTEM
from tests.portability import needs_linux, needs_posix

pytestmark = pytest.mark.processes

PARENT = """
import subprocess, sys
with subprocess.Popen([sys.executable, "-c", "x = b'a' * 50_000_000; print('up', flush=True); input()"]) as child:
    child.wait()
"""


@pytest.mark.parametrize("is_listed", [True, False])
@needs_posix("venv without a launcher process")
def test_child_memory_counts_only_for_its_root(is_listed, monkeypatch):
    if is_listed and not SYSTEM.lists_children:
        pytest.skip("this system does not list the children of a process")
    monkeypatch.setattr(SYSTEM, "lists_children", is_listed)
    with (
        subprocess.Popen([sys.executable, "-c", PARENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent,
        subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as other,
    ):
        assert parent.stdout is not None and parent.stdout.readline() == b"up\n"
        [child] = psutil.Process(parent.pid).children()
        trees = process_trees.ProcessTrees()
        found = trees.memory_bytes([parent.pid, other.pid])
        assert found[parent.pid] > 50_000_000 > found[other.pid]

        apart = process_trees.ProcessTrees().memory_bytes([parent.pid, child.pid])
        assert apart[child.pid] > 50_000_000 > apart[parent.pid]  # each root counts once
        parent.communicate(b"\n")
        other.communicate(b"\n")
    assert trees.memory_bytes([parent.pid]) == {parent.pid: 0}


FORKS = """
import os, sys
data = bytearray(b"a") * 60_000_000
for _ in range(6):
    ready, told = os.pipe()
    if not os.fork():
        if sys.argv[1] == "writes":
            data[::4096] = bytes(len(data[::4096]))
        os.write(told, b".")
        os._exit(len(os.read(0, 1)))
    os.read(ready, 1)
print(flush=True)
os.read(0, 1)
"""


@pytest.mark.parametrize("use", ["shares", "writes"])
@needs_linux("proportional sizes")
def test_forked_children_count_only_private_pages(use):
    limit, trees = 200_000_000, process_trees.ProcessTrees()
    with subprocess.Popen([sys.executable, "-c", FORKS, use], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as task:
        task.stdout.readline()
        estimate = trees.memory_bytes([task.pid])[task.pid]
        assert estimate > limit
        while (size := trees.verify(task.pid, estimate, limit)) == limit:
            time.sleep(0.01)
    assert size > 60_000_000 and (size > limit) == (use == "writes")
