"""`Executor` and `Pool` pass CPython's own tests of the classes that they replace."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.only_in("lowest")

FOLDER = Path(__file__).parent


def interpreter() -> str:
    """An interpreter of this version that has its own tests: this one, or that of the system."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    for candidate in (sys.executable, f"/usr/bin/python{version}"):
        if (
            Path(candidate).exists()
            and not subprocess.run(
                [candidate, "-c", "import test.test_concurrent_futures"], capture_output=True
            ).returncode
        ):
            return candidate
    pytest.skip(f"no Python {version} here has its own tests; Debian has them in libpython{version}-testsuite")


@pytest.mark.parametrize(("script", "tests_min"), [("futures_conformance.py", 30), ("pool_conformance.py", 29)])
def test_standard_library_suite_passes(tmp_path: Path, script: str, tests_min: int) -> None:
    variables = {
        "PYTHONPATH": os.pathsep.join(
            [str(FOLDER.parents[1]), *(each for each in sys.path if "site-packages" in each)]
        ),
        "MESHWIT_HOME": str(tmp_path / "home"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }
    done = subprocess.run(
        [interpreter(), "-W", "ignore", str(FOLDER / script)],
        env=os.environ | variables,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, done.stderr[-4000:]
    ran = re.search(r"Ran (\d+) tests", done.stderr)
    assert ran is not None and int(ran[1]) >= tests_min
