"""The end of the test command says what was skipped, and what to install."""

import re

import pytest

from tests.accounts import ROOT
from tests.skip_summary import PACKAGES, REASONS_SHOWN_MAX, summarize

TESTS = """
import pytest

@pytest.mark.parametrize("case", range(3))
def test_render(case): pytest.skip("there is no Blender here")
@pytest.mark.skipif(True, reason="needs gcc, make and perl")
def test_build(): pass
def test_mesh(): pytest.skip("network namespaces need root and iproute2")
def test_windows(): pytest.skip("not applicable: needs Windows")
def test_passes(): pass
"""


@pytest.mark.processes
def test_the_output_ends_with_the_summary(pytester, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    pytester.makepyfile(test_some=TESTS, test_module="import pytest\npytest.skip('no torch', allow_module_level=True)")
    *_, total, programs, root, other, not_applicable, outcome = pytester.runpytest_subprocess(
        "-q", "-p", "tests.skip_summary", "--durations=1"
    ).outlines
    assert total.startswith("skipped: 7;") and outcome.startswith("1 passed, 7 skipped")
    assert programs.split()[0] == "5" and programs.endswith("apt install blender build-essential iproute2 perl")
    assert root.split()[0] == "1" and "root" in root
    assert other.strip() == "1 no torch; pip install torch"
    assert not_applicable.split()[0] == "1"


def test_the_summary_stays_short():
    lines = list(summarize(f"reason {number}" for number in range(100)))
    assert len(lines) == REASONS_SHOWN_MAX + 2 and lines[-1].split()[0] == str(100 - REASONS_SHOWN_MAX)


def test_ci_installs_the_packages_that_it_names():
    """So their names are right."""
    assert set(PACKAGES.values()) <= set(re.findall(r"[\w.-]+", (ROOT / ".ci" / "run").read_text()))
