"""`Executor` and `Pool` pass CPython's own tests of the classes that they replace."""

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.only_in("lowest")]

FOLDER = Path(__file__).parent
HAS_SUITE = Path(sysconfig.get_path("stdlib"), "test", "test_concurrent_futures").exists()


@pytest.mark.skipif(not HAS_SUITE, reason="this Python was installed without its own test suite")
@pytest.mark.parametrize(("script", "tests_min"), [("futures_conformance.py", 30), ("pool_conformance.py", 29)])
def test_standard_library_suite_passes(tmp_path: Path, script: str, tests_min: int) -> None:
    variables = {
        "PYTHONPATH": str(FOLDER.parents[1]),
        "MESHWIT_HOME": str(tmp_path / "home"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }
    done = subprocess.run(
        [sys.executable, "-W", "ignore", str(FOLDER / script)],
        env=os.environ | variables,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, done.stderr[-4000:]
    ran = re.search(r"Ran (\d+) tests", done.stderr)
    assert ran is not None and int(ran[1]) >= tests_min
