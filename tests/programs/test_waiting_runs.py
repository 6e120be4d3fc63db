"""Runs that wait for a slot get what an earlier run has missed, instead of missing it too."""

import tempfile
from pathlib import Path

import pytest

from meshwit.workspace.folder_listing import DEEP_ENTRIES_MAX, SMALL_FILE_BYTES
from tests.accounts import COPIES
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
SLOTS, RUNS = 2, 8
MODULES = f"""for p in a b c d; do
    mkdir -p modules/$p/lib; echo $p > modules/$p/lib/part; seq -f modules/$p/%g {DEEP_ENTRIES_MAX // 3} | xargs touch
done; mkdir -p modules/tool/bin"""
READS_MODULES = "print(sys.argv[1], *(open(f'modules/{p}/lib/part').read().strip() for p in 'abcd'))"
MODEL = f"seq {SMALL_FILE_BYTES // 4} > model"
OWN_FILES = f"for n in $(seq {RUNS}); do seq $n {SMALL_FILE_BYTES // 4} > $n.table; done"


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts(2, "--slots", str(SLOTS), variables=COPIES) as made:
        yield made


@pytest.fixture
def shell(hosts):
    return Shell(Path(tempfile.mkdtemp(dir=hosts[0])), hosts[1][0], variables=COPIES)


@pytest.mark.parametrize(
    ("setup", "tool", "code", "where", "repeats_max"),
    [
        (MODULES, "modules/tool/bin/tool", READS_MODULES, "not home", 0),
        (MODULES, "tool", READS_MODULES, "not home", SLOTS),
        (MODULES, "tool", READS_MODULES, "home", SLOTS),
        # A single file goes to all runs only after its second miss.
        (MODEL, "tool", "print(sys.argv[1], len(open('mo' + 'del').read()))", "not home", 2 * SLOTS),
        (OWN_FILES, "tool", "print(len(open(sys.argv[1] + '.table').read()))", "not home", RUNS),
    ],
    ids=["script in a deep folder", "deep folder", "deep folder at home", "large file", "a file for each run"],
)
def test_waiting_runs_do_not_repeat_a_miss(shell, setup, tool, code, where, repeats_max):
    shell(setup)
    (shell.folder / tool).write_text(f"#!/usr/bin/env python3\nimport sys\n{code}\n")
    done = shell(f"each -k --title {shell.folder.name} --requires '{where}' python3 {tool} ::: $(seq {RUNS})")
    assert done.stdout == shell(f"for n in $(seq {RUNS}); do python3 {tool} $n; done").stdout
    log = shell(f"meshwit logs {shell.folder.name} 2>&1").stdout
    assert log.count("it is repeated") <= repeats_max and "in place" not in done.stderr + shell.explain(), log


def test_returned_runs_of_a_grid_step_are_no_failures(shell):
    shell(MODULES)
    (shell.folder / "tool").write_text(f"import sys\n{READS_MODULES}\n")
    options = 'ProcessingOptions(Requires: "not home")'
    step = f'Grid.ForEach(n in Int.Range(0, {RUNS}), {options}) => Program.Run("python3 tool {{}} > {{}}.out", n)'
    (shell.folder / "job.wit").write_text(f"Job:Main() {{ {step}; }}")
    done = shell("meshwit run job.wit")
    assert len(list(shell.folder.glob("*.out"))) == RUNS and "prepared before" not in done.stderr, done.stderr


@pytest.mark.parametrize("command", ["exec", "each"])
def test_advice_names_only_options_that_the_command_has(shell, command):
    done = shell(
        f"meshwit {command} --no-repeat --requires 'not home' 'mkfifo pipe' {'::: 1' * (command == 'each')}", None
    )
    assert "not applied" in done.stderr and ("--in-place" in done.stderr) == (command == "each"), done.stderr
