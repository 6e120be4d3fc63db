"""Files are written whole or not at all, and a program that is killed leaves nothing behind."""

import subprocess
import sys
from pathlib import Path

import pytest

from meshwit.files.atomic_write import open_atomically

WRITES = """
import sys, time
from pathlib import Path
from meshwit.files.atomic_write import open_atomically

with open_atomically(Path(sys.argv[1])) as file:
    file.write(b"half")
    file.flush()
    print("written", flush=True)
    time.sleep(600)
"""


def test_write_is_atomic(tmp_path: Path) -> None:
    target = tmp_path / "a.txt"
    target.write_text("old")
    with open_atomically(target, durable=True) as file:
        file.write(b"new")
        file.flush()
        assert target.read_text() == "old"
    assert target.read_text() == "new"
    with pytest.raises(ZeroDivisionError), open_atomically(target) as file:
        file.write(bytes(1 // 0))
    assert [each.name for each in tmp_path.iterdir()] == ["a.txt"]
    assert target.read_text() == "new"


def test_copies_when_linking_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuses(*_: object, **__: object) -> None:
        raise OSError(18, "Invalid cross-device link")

    monkeypatch.setattr("os.link", refuses)
    with open_atomically(tmp_path / "a.txt") as file:
        file.write(b"all of it")
    assert [(each.name, each.read_text()) for each in tmp_path.iterdir()] == [("a.txt", "all of it")]


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has files without a name")
def test_killed_writer_leaves_nothing(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", WRITES, str(tmp_path / "a.txt")], stdout=subprocess.PIPE, cwd=Path(__file__).parents[1]
    ) as process:
        assert process.stdout is not None and process.stdout.readline()
        process.kill()
        process.wait()
    assert list(tmp_path.iterdir()) == []
