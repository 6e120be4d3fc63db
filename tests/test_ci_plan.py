"""A run of CI includes what has changed, and its shares rotate in an order that no edit influences."""

import subprocess
from datetime import date, timedelta

import pytest

from tests import parts
from tests.ci_plan import DAYS_PER_SHARE, RECORD, ROOT, SHARES, TURNS, make_plan, record_pass
from tests.portability import find_program

TODAY = date(2027, 1, 1)


def git(folder, *arguments):
    identity = "-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"
    return subprocess.check_output([find_program("git"), *identity, *arguments], cwd=folder, text=True).strip()


def commit(folder, *files):
    for name in files:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        with (folder / name).open("a") as file:
            file.write("pass\n")
    git(folder, "add", ".")
    git(folder, "commit", "-qm", "Edit")


@pytest.fixture
def clone(tmp_path):
    """A repository whose last commit has passed with share 1."""
    git(tmp_path, "init", "-q")
    commit(tmp_path, ".ci/run", "meshwit/dht/node.py")
    record_pass(tmp_path, git(tmp_path, "rev-parse", "HEAD"), 1, TODAY)
    commit(tmp_path)
    return tmp_path


@pytest.mark.processes
def test_edits_add_their_tests_and_leave_the_share(clone):
    assert make_plan(clone, TODAY) == (2, [], "lowest", ["meshes"])
    commit(clone, "benchmarks/new.py")
    commit(clone, "tests/cli/test_new.py", "tests/peer/exec/helper.py")
    git(clone, "mv", "meshwit/dht/node.py", "benchmarks")
    (clone / "editors").mkdir()
    (clone / "editors" / "untracked.py").touch()
    changed = ["tests/benchmarks", "tests/cli/test_new.py", "tests/dht", "tests/editor", "tests/peer"]
    changed.append("tests/simulations")
    assert make_plan(clone, TODAY) == (2, changed, "lowest", ["meshes", "static"])


@pytest.mark.processes
@pytest.mark.parametrize("file", ["pyproject.toml", "meshwit/codec.py", "tests/conftest.py", "unknown/file"])
def test_a_shared_or_unknown_file_calls_for_all_tests(clone, file):
    commit(clone, file, "benchmarks/new.py")
    assert make_plan(clone, TODAY).changed == ["tests"]


@pytest.mark.processes
def test_everything_has_changed_since_an_unknown_commit(clone):
    record_pass(clone, "0" * 40, 1, TODAY)
    assert make_plan(clone, TODAY) == (2, ["tests"], "lowest", sorted(parts.PARTS_OF_STAGES))


@pytest.mark.processes
@pytest.mark.parametrize("is_recorded", [True, False])
def test_all_shares_and_stages_come_due(clone, is_recorded):
    plans, day = [], TODAY
    for _ in SHARES:
        plans.append(make_plan(clone, day))
        if is_recorded:
            record_pass(clone, "HEAD", plans[-1].share, day)
        else:
            day += timedelta(DAYS_PER_SHARE)
    assert [plan.share for plan in plans] == [*SHARES[1:], SHARES[0]]
    assert {(plan.long_stage, *plan.short_stages) for plan in plans} == set(TURNS)


def test_every_part_has_tests_and_every_test_folder_a_part():
    sources = ROOT.glob("meshwit/**/*.py")
    assert [each for each in sources if parts.find_tests(each.relative_to(ROOT).as_posix()) is None] == []
    named = {each for tests in parts.TESTS_OF_PARTS.values() if tests != parts.EVERYTHING for each in tests.split()}
    assert [each for each in named if not (ROOT / "tests" / each).exists()] == []
    folders = {each.relative_to(ROOT / "tests").parts[0] for each in ROOT.glob("tests/*/**/test_*.py")}
    assert folders - named == {"system"}  # a change of `meshwit/system` calls for all tests


def test_the_tables_name_existing_parts_and_stages():
    patterns = " ".join([*parts.TESTS_OF_PARTS, *parts.PARTS_OF_STAGES.values()]).split()
    assert [pattern for pattern in patterns if not any(ROOT.glob(pattern))] == []
    assert parts.PARTS_OF_STAGES.keys() == {short_stage for _, short_stage in TURNS}
    assert parts.find_tests(RECORD) == set()
