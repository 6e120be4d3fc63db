"""The path of a copy becomes that of the original, between systems and in every style."""

import io
import json
from pathlib import PurePosixPath, PureWindowsPath

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.files.live_output import OutputCursor, ProgramFiles, read_chunk
from meshwit.workspace.copies.copy_changes import replace_root

ROOT = PureWindowsPath(r"C:\Users\Zoë B\run\workspace-7-x\root")
BELOW = "home/my data/a.txt"
STYLES = {
    "plain": str,
    "json": lambda path: json.dumps({"path": str(path), "next": "a\\b\n"}),
    "slashes": lambda path: path.as_posix(),
    "url": lambda path: path.as_uri(),
    "git's shell": lambda path: "/" + path.drive[0].lower() + path.as_posix()[2:] if path.drive else str(path),
    "before a command": lambda path: f"{path} \\newline",
}


def replace(tmp_path, text, root, real_root):
    (file := tmp_path / "output").write_bytes(text.encode())
    assert replace_root(file, str(root).encode(), real_root.encode())
    return file.read_bytes().decode()


@pytest.mark.filterwarnings("ignore:.*as_uri")
@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("real", [PureWindowsPath("D:/", BELOW), PurePosixPath("/", BELOW)], ids=["windows", "linux"])
def test_output_of_a_windows_worker(tmp_path, style, real):
    assert replace(tmp_path, STYLES[style](ROOT / BELOW), ROOT, real.drive) == STYLES[style](real)


@pytest.mark.parametrize("drive", ["D:", r"\\nas\share"])
def test_json_of_a_linux_worker_names_the_file_on_windows(tmp_path, drive):
    root = "/var/tmp/workspace-7-x/root"
    found = json.loads(replace(tmp_path, json.dumps(f"{root}/{BELOW}"), root, drive))
    assert PureWindowsPath(found) == PureWindowsPath(drive + "/", BELOW)


PIECES = [str(ROOT), json.dumps(str(ROOT))[1:-1], ROOT.as_posix(), "C:", "file:///", "\\", "/", "a", " ", "\n", '"']


@pytest.mark.slow
@given(st.lists(st.sampled_from(PIECES), max_size=8), st.integers(1, 60), st.sampled_from(["", "D:"]))
def test_live_output_equals_the_final_one(tmp_path_factory, pieces, step, drive):
    text, roots = "".join(pieces) + "\n", (str(ROOT).encode(), drive.encode())
    cursor, read = OutputCursor(), b""
    for end in range(0, len(text.encode()) + step, step):
        chunk = read_chunk([io.BytesIO(text.encode()[:end])], "1", cursor, ProgramFiles("1", b"", roots))
        cursor, read = chunk.cursor, read + chunk.stdout
    assert read.decode() == replace(tmp_path_factory.getbasetemp(), text, ROOT, drive)
