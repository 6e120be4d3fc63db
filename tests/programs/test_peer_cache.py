"""A command whose variables name another cache folder than its peer's, as under cron, still exchanges files with it."""

import sys

import pytest

from tests.programs.hosts import Shell, own_devices

SCRIPT = """Job:Main() { MapCollection:runs = Grid.ForEach(name in ["in"]) => Program.Run("cat {} > out", name); }"""
PYTHON = """import meshwit
with meshwit.Executor(requires="not home") as pool, open("out", "wb") as out:
    out.write(pool.submit(bytes, open("in", "rb").read()).result())
"""
COPIES = {
    "each": "each --requires 'not home' 'cat {} > out' ::: in",
    "detached": "meshwit result --wait $(each --detach cat ::: in) > out",
    "script": "meshwit run copy.wit",
    "python": f"{sys.executable} copy_file.py",
}
pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    with own_devices(2, tmp_path_factory.mktemp("mesh")) as made:
        yield made[0]


@pytest.mark.parametrize("caller", COPIES)
def test_a_large_file_is_copied(home, tmp_path, caller):
    shell = Shell(tmp_path / "work", home)
    (shell.folder / "copy.wit").write_text(SCRIPT)
    (shell.folder / "copy_file.py").write_text(PYTHON)
    shell(f"export MESHWIT_CACHE={tmp_path}/other; seq -f {caller}%f 200000 > in; {COPIES[caller]}")
    assert (shell.folder / "out").read_bytes() == (shell.folder / "in").read_bytes()
