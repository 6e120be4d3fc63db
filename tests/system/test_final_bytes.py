"""No byte is special at the end of a file. On Windows, a file that is opened in text mode loses a final 0x1A."""

import os
import subprocess
import sys
import tempfile

import pytest

from meshwit.system.disks.file_sync import sync_paths
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import list_journals
from meshwit.workspace.commits.undoable_files import UndoableFiles
from tests.accounts import ROOT

pytestmark = pytest.mark.processes

BYTES = range(256)
WRITE = """
import sys
for value in map(int, sys.argv[1:]):
    with open(f"{value}.bin", "wb") as file:
        file.write(b"new\\r\\n" + bytes([value]))
"""


def describe_files(start):
    return {f"{value}.bin": start + bytes([value]) for value in BYTES}


def read_files(folder):
    return {file.name: file.read_bytes() for file in folder.glob("*.bin")}


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    (made := tmp_path / "work").mkdir()
    for name, content in describe_files(b"old\n").items():
        (made / name).write_bytes(content)
    return made


def run_meshwit(folder, *arguments):
    with tempfile.TemporaryFile() as output:  # background processes of Wine keep pipes open
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        variables = os.environ | {"PYTHONPATH": str(ROOT)}
        code = subprocess.call([sys.executable, "-m", "meshwit", *arguments], cwd=folder, env=variables, **streams)
        output.seek(0)
        assert code == 0, output.read()


def test_a_sync_changes_nothing(folder):
    sync_paths(folder.iterdir())
    assert read_files(folder) == describe_files(b"old\n")


def test_the_files_of_a_script(folder):
    new = describe_files(b"new\n")
    UndoableFiles(folder, "job").write({folder / name: lambda file, n=name: file.write_bytes(new[n]) for name in new})
    assert read_files(folder) == new
    assert not undo_job(list_journals()).missing
    assert read_files(folder) == describe_files(b"old\n")


def run_and_undo(folder, options, values):
    """Return the files after a job that writes those of these values, and after its undo."""
    (folder / "write.py").write_text(WRITE)
    command = "python" if os.name == "nt" else "python3", "-S", "write.py", ":::", *map(str, values)
    run_meshwit(folder, "each", "--title", "bytes", *options, *command)
    written = read_files(folder)
    run_meshwit(folder, "undo", "bytes")
    return written, read_files(folder)


def test_the_outputs_of_commands(folder):
    assert run_and_undo(folder, ["-n64"], BYTES) == (describe_files(b"new\r\n"), describe_files(b"old\n"))


def test_a_journal_record_that_ends_with_the_byte(folder):
    """The record of a run ends with the size that the job log had before it."""
    (folder / "log").write_bytes(b"\n".rjust(0x1A))
    written, restored = run_and_undo(folder, ["-j1", "--joblog", "+log"], [1, 2])
    assert written["1.bin"] == b"new\r\n\1" and restored == describe_files(b"old\n")
