"""CI reaches every test, and notices when one is skipped."""

import re

import pytest

from tests.selection import (
    COLLECTED,
    GROUP_SIZE,
    IS_MAIN_PATH,
    ROOT,
    SHARES,
    STAGES,
    draw_share,
    is_imported,
    is_outside_ci,
    is_selected,
)


def find_stages_of_ci():
    """Return the stages that `.ci/run` runs by default, and whose function passes their name to pytest."""
    script = (ROOT / ".ci" / "run").read_text()
    default = " ".join(re.findall(r"^\w+_STAGES=\((.*)\)", script, re.MULTILINE)).split()
    functions = dict(re.findall(r"^(\w+)\(\) \{\n(.*?)^\}", script, re.MULTILINE | re.DOTALL))
    return [stage for stage in default if f"--stage {stage}" in functions[stage]]


def test_every_collected_test_is_reached_or_marked(pytestconfig):
    """This checks all tests that the current run has collected, including those that it has deselected."""
    assert sorted(find_stages_of_ci()) == sorted(STAGES)
    runs = [(stage, share) for stage in STAGES for share in SHARES]
    for item in pytestconfig.stash[COLLECTED]:
        is_reached = any(is_selected(item, stage, share) and is_imported(item.path, stage) for stage, share in runs)
        assert is_reached != is_outside_ci(item), item.nodeid
        for marker in item.iter_markers("also_in"):
            assert marker.args[0] in STAGES and is_imported(item.path, marker.args[0]), item.nodeid


def test_every_main_path_marker_selects_a_case(pytestconfig):
    marked = [item for item in pytestconfig.stash[COLLECTED] if item.get_closest_marker("main_path")]
    assert {item.function for item in marked} == {item.function for item in marked if IS_MAIN_PATH in item.stash}


def test_commits_draw_all_shares(tmp_path):
    drawn = set()
    for number in range(200):
        (package := tmp_path / str(number) / "meshwit").mkdir(parents=True)
        (package / "version.py").write_text(f"NUMBER = {number}")
        drawn.add(draw_share(package.parent))
    assert drawn == set(SHARES)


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
    shares = [run(source, "--stage=long", f"--share={share}")[0] for share in SHARES]
    for share in shares:
        share.remove("long[3]")
    expected = [f"long[{n}]" for n in range(2 * GROUP_SIZE) if n != 3]
    assert sorted(name for share in shares for name in share) == sorted(expected)
    assert sum(map(bool, shares)) == 2


@pytest.mark.parametrize(("stage", "expected"), [("newest", ["plain", "also"]), ("bpy", ["also", "only"])])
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
    assert list(map(len, run(source, "--stage=newest"))) == ([0, 1, 0] if is_accepted else [0, 0, 1])
