"""The executor passes CPython's own tests of executors."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.only_in("lowest")

SCRIPT = Path(__file__).with_name("futures_conformance.py")
TESTS_MIN = 30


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


def test_standard_library_suite_passes(tmp_path: Path) -> None:
    variables = {
        "PYTHONPATH": os.pathsep.join(
            [str(SCRIPT.parents[2]), *(each for each in sys.path if "site-packages" in each)]
        ),
        "MESHWIT_HOME": str(tmp_path / "home"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }
    done = subprocess.run(
        [interpreter(), "-W", "ignore", str(SCRIPT)],
        env=os.environ | variables,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, done.stderr[-4000:]
    ran = re.search(r"Ran (\d+) tests", done.stderr)
    assert ran is not None and int(ran[1]) >= TESTS_MIN
