"""Memory of process trees: the list that Linux keeps and the search of other systems find the same processes."""

from __future__ import annotations

import subprocess
import sys

import psutil
import pytest

from meshwit.peer.exec import process_trees
from meshwit.system import SYSTEM
from tests.portability import needs_posix

PARENT = """
import subprocess, sys
with subprocess.Popen([sys.executable, "-c", "x = b'a' * 50_000_000; print('up', flush=True); input()"]) as child:
    child.wait()
"""


@pytest.mark.parametrize("is_listed", [True, False])
@needs_posix("venv without a launcher process")
def test_the_memory_of_a_child_counts_for_its_root_alone(is_listed, monkeypatch):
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
