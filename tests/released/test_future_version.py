"""Every release works with today's code under a much higher version number, since peers compare only a protocol."""

import shutil
from pathlib import Path

import pytest

from meshwit.version import __version__
from tests.accounts import COPIES
from tests.mesh.devices import wait_until_all_know
from tests.mesh.job_sites import WORK, install
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, open_own_mesh
from tests.released.members import members
from tests.released.releases import FOLDER, TODAY, Release
from tests.released.test_mixed_mesh import run_with_takeover

pytestmark = pytest.mark.long

FUTURE = "7.0.0"
CALLER = """
import sys, meshwit
with meshwit.Executor(requires=f"peer == {sys.argv[1]!r}") as executor:
    print(executor.submit(lambda: meshwit.__version__).result())
"""


@pytest.fixture(scope="module")
def future(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Python calls compare only installed packages, which they recognize by the name of this folder."""
    require_netlab()
    code = tmp_path_factory.mktemp("future") / "site-packages"
    file = shutil.copytree(TODAY / "meshwit", code / "meshwit") / "version.py"
    file.write_text(file.read_text().replace(f'__version__ = "{__version__}"', f'__version__ = "{FUTURE}"'))
    return code


def test_both_share_scripts_and_take_over(released: Path, future: Path, tmp_path: Path) -> None:
    script = tmp_path / "work.wit"
    script.write_text(WORK)
    with members(tmp_path, {"old": released, "new": future}, install(tmp_path / "site")) as (old, new):
        old.up("--new", "--slots", "1")
        old.wait_until_up()
        new.up("--slots", "1", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        assert old.peers()["new"]["version"] == FUTURE

        run_with_takeover(new, old, script, tmp_path)
        new.up("--slots", "1")
        wait_until_all_know([old, new])
        run_with_takeover(old, new, script, tmp_path)


def test_each_runs_the_calls_and_programs_of_the_other(future: Path, tmp_path: Path) -> None:
    released = Release(FOLDER / "2013aef").unpack(tmp_path / "site-packages")
    with members(tmp_path, {"old": released, "new": future}) as (old, new):
        open_own_mesh([old, new], "--slots", "1")
        for caller, worker, version in ((old, new, FUTURE), (new, old, "0.1.2")):
            # Without a view, the worker uses its own packages, and so has to compare them with the caller's.
            shell = Shell(tmp_path / "work", caller, variables=COPIES)
            (shell.folder / "caller.py").write_text(CALLER)
            assert shell(f"python caller.py {worker.name}").stdout.strip() == version
            assert shell("each --requires 'not home' echo ::: 1").stdout == "1\n"
