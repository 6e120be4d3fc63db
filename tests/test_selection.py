"""CI reaches every test, and notices when one is skipped."""

import functools
import re

import pytest

from tests.ci_plan import ROOT, SHARES, TURNS
from tests.portability import needs_linux
from tests.selection import COLLECTED, GROUP_SIZE, IS_MAIN_PATH, STAGES, Due, is_imported, is_outside_ci, is_selected


def test_ci_has_every_stage():
    script = (ROOT / ".ci" / "run").read_text()
    functions = dict(re.findall(r"^(\w+)\(\) \{\n(.*?)^\}", script, re.MULTILINE | re.DOTALL))
    stages = re.search(r"^TEST_STAGES=\((.*)\)", script, re.MULTILINE)[1].split()
    stages += [stage for turn in TURNS for stage in turn]
    assert sorted(stage for stage in stages if f"--stage {stage}" in functions[stage]) == sorted(STAGES)


@pytest.mark.long
@pytest.mark.main_path
def test_every_collected_test_is_reached_or_marked(pytestconfig):
    """This checks all tests that the run has collected. Only the stage `long` collects every module."""
    due = Due(SHARES)
    is_module_imported = functools.cache(lambda module, stage: is_imported(module, stage, due))
    for item in pytestconfig.stash[COLLECTED]:
        is_reached = any(is_selected(item, stage, due) and is_module_imported(item.path, stage) for stage in STAGES)
        assert is_reached != is_outside_ci(item), item.nodeid
        for marker in item.iter_markers("also_in"):
            assert marker.args[0] in STAGES and is_module_imported(item.path, marker.args[0]), item.nodeid


@pytest.mark.long
@pytest.mark.main_path
def test_every_main_path_marker_selects_a_case(pytestconfig):
    marked = [item for item in pytestconfig.stash[COLLECTED] if item.get_closest_marker("main_path")]
    assert {item.function for item in marked} == {item.function for item in marked if IS_MAIN_PATH in item.stash}


@pytest.fixture
def run(pytester, monkeypatch):
    """Run pytest with the plugin on a module. Returns the names of the tests that passed, were skipped and failed."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    def run(source, *options):
        pytester.makepyfile(test_example=f"import pytest\nfrom pytest import mark\n{source}")
        plugins = "-p", "tests.selection", "-p", "no:faulthandler", "-p", "no:unraisableexception"
        outcomes = pytester.inline_run(*plugins, "--assert=plain", "-m", "not long", *options).listoutcomes()
        return [[report.nodeid.rpartition("::test_")[2] for report in reports] for reports in outcomes]

    return run


def test_each_long_test_is_in_one_share_and_main_paths_are_in_all(run):
    source = f"""
@mark.long
@mark.main_path(n=3)
@mark.parametrize("n", range({2 * GROUP_SIZE}))
def test_long(n): pass
def test_quick(): pass
"""
    shares = [run(source, "--stage=long", f"--share={share}", "--main-paths")[0] for share in SHARES]
    for share in shares:
        share.remove("long[3]")
    expected = [f"long[{n}]" for n in range(2 * GROUP_SIZE) if n != 3]
    assert sorted(name for share in shares for name in share) == sorted(expected)
    assert sum(map(bool, shares)) == 2
    assert len(run(source, "--stage=long", f"--share=1,2-{SHARES[-1]}")[0]) == 2 * GROUP_SIZE
    assert run(source, "--stage=long", f"--share={SHARES[shares.index([])]}")[0] == []


@pytest.mark.parametrize("marker", ["processes", "slow"])
def test_process_tests_run_in_their_turn_or_after_a_change(run, marker):
    source = f"@mark.{marker}\ndef test_slow(): pass\ndef test_quick(): pass"
    assert run(source, "--quick")[0] == ["quick"]
    turns = [run(source, "--stage=processes", f"--share={share}")[0] for share in SHARES[: len(TURNS)]]
    assert list(filter(None, turns)) == [["slow"]]
    other_turn = "--stage=processes", f"--share={SHARES[turns.index([])]}"
    assert run(source, *other_turn, "--changed=other,test_example.py")[0] == ["slow"]
    assert run(source, *other_turn, "--changed=other")[0] == []


def test_the_quick_tier_does_not_import_a_module_of_process_tests(run):
    source = "pytestmark = [\n    pytest.mark.processes,\n]\nraise ImportError"
    assert run(source, "--quick") == [[], [], []]
    assert len(run(source)[2]) == 1


@pytest.mark.processes
@needs_linux("the guard of the quick tier")
def test_a_quick_test_that_starts_a_process_fails(run, capsys):
    source = """
import os, subprocess
@pytest.fixture(scope="module")
def server(): subprocess.run(["true"])
def test_fixture(server): pass
def test_child(): os.waitpid(os.posix_spawnp("true", ["true"], os.environ), 0)
def test_plain(): pass
@mark.processes
def test_marked(): subprocess.run(["true"])
"""
    assert run(source, "--quick") == [["plain"], [], ["fixture", "child"]]
    assert "add `@pytest.mark.processes`" in capsys.readouterr().out
    assert run(source) == [["fixture", "child", "plain", "marked"], [], []]


@pytest.mark.parametrize(("stage", "expected"), [("quick", ["plain", "also"]), ("bpy", ["also", "only"])])
def test_a_stage_runs_the_tests_with_its_markers(run, stage, expected):
    source = """
def test_plain(): pass
@mark.also_in('bpy')
def test_also(): pass
@mark.only_in('bpy')
def test_only(): pass
@mark.rare('Slurm')
def test_rare(): pass
@mark.very_long
def test_very_long(): pass
"""
    assert run(source.replace("'", '"'), "--stage", stage) == [expected, [], []]


@pytest.mark.parametrize(
    ("source", "is_accepted"),
    [
        ("def test_a(): pytest.skip('needs Blender')", False),
        ("@mark.skipif(True, reason='needs gcc')\ndef test_a(): pass", False),
        ("pytest.importorskip('an_absent_module')", False),
        ("from tests.selection import skip_as_not_applicable\ndef test_a(): skip_as_not_applicable('too old')", True),
    ],
    ids=["call", "marker", "module", "not applicable"],
)
def test_a_skip_fails_only_in_a_stage(run, source, is_accepted):
    assert list(map(len, run(source))) == [0, 1, 0]
    assert list(map(len, run(source, "--stage=quick"))) == ([0, 1, 0] if is_accepted else [0, 0, 1])
