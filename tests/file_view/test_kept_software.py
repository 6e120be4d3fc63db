"""A view keeps the names of the active environment, and still shows the changes that matter."""

import pytest

pytestmark = pytest.mark.long
ACTIVATE = "mkdir -p env/lib/p; export VIRTUAL_ENV=$PWD/env"
SHOW = "ls -R env/lib; cat env/lib/*/*.py env/lib/p/new.py; stat -c %a env/lib/*"
STEPS = [
    "echo 1 > env/lib/p/a.py",
    "echo 2 > env/lib/p/a.py; echo 3 > env/lib/p/new.py",
    "echo 4 >> env/lib/p/a.py; rm env/lib/p/new.py; chmod 700 env/lib/p",
    "mv env/lib/p env/lib/q",
    "rm -r env/lib/q; mkdir env/lib/p; echo 5 > env/lib/p/new.py",
]


@pytest.mark.main_path
@pytest.mark.parametrize("form", ["{step}; each ::: '{show}'", "each -j1 ::: '{step}' '{show}'"], ids=["user", "run"])
def test_a_change_to_the_environment_shows_in_the_next_run(away, form):
    expected = away("; ".join([ACTIVATE, *(f"{step}; {SHOW}" for step in STEPS), "rm -r env"])).stdout
    assert away("; ".join([ACTIVATE, *(form.format(step=step, show=SHOW) for step in STEPS)])).stdout == expected


@pytest.mark.parametrize("file", ["env/lib/p/n", "env/lib/p/n.py"])
def test_runs_that_update_a_file_of_the_environment_stay_serial(both, file):
    count = f"n=$(cat {file}); sleep 0.5; echo $((n + {{}})) > {file}"
    assert both(f"{ACTIVATE}; echo 0 > {file}; each '{count}' ::: 1 2 3 4 5 6; cat env/lib/p/*").stdout == "21\n"


def test_a_project_that_is_its_own_environment_has_data_in_lib(both):
    line = "mkdir lib; VIRTUAL_ENV=$PWD each 'ls lib | wc -l; sleep 1; touch lib/{}' ::: a b c"
    assert sorted(both(line).stdout.split()) == ["0", "1", "2"]


def test_buffered_appends_of_concurrent_runs_are_merged_without_repeats(both):
    done = both("seq 1000 > log; each '{ sleep 0.3; seq {}000 {}999; } >> log' ::: {2..9}; sort -n log")
    assert done.stdout == both("seq 1000; seq 2000 9999").stdout and "changed meanwhile" not in both.explain()
