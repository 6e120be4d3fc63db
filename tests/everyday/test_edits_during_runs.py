"""A person goes on working while a run reads their files. The run counts, and destroys nothing of theirs."""

import pytest

from tests.everyday.projects import GIT

pytestmark = pytest.mark.long
PLACES = pytest.mark.parametrize("place", ["not home", "home"])
WAIT = "echo started; until [ -e go ]; do sleep 0.1; done"


def run_around(shell, line, edit):
    """Make the edit between the two halves of a command that has `WAIT` in the middle."""
    process = shell.start(line)
    assert process.stdout.readline().endswith("started\n"), shell.finish(process).stderr
    shell(f"{edit}; touch go")
    return shell.finish(process)


@pytest.mark.main_path
@PLACES
@pytest.mark.parametrize("edit", ["echo 'def (' > train.py", "echo 'def (' > new; mv new train.py", "rm train.py"])
def test_saving_a_script_does_not_discard_its_run(shell, desk, place, edit):
    (shell.folder / "train.py").write_text(f"import os; os.system({WAIT!r}); open('model', 'w').write('weights')")
    desk.give()
    done = run_around(shell, f"meshwit exec --requires '{place}' python train.py", edit)
    assert shell.files()["model"] == b"weights"
    assert not done.stdout and "train.py changed" in done.stderr


@PLACES
def test_a_commit_does_not_repeat_a_run_that_asked_git(shell, place):
    commit = f"date +%N > notes; git add notes; {GIT} commit -qm notes"
    shell(f"git init -q; {commit}")
    line = f"meshwit exec --requires '{place}' 'git rev-parse HEAD > first; {WAIT}; sleep 1; git log --format=%H'"
    done = run_around(shell, line, commit)
    assert shell.files()["first"].decode() == shell("git rev-parse HEAD~").stdout
    assert done.stdout == shell("git log --format=%H").stdout


@PLACES
def test_a_file_that_is_opened_after_an_edit_has_the_new_content(shell, place):
    shell("echo old > config; mkfifo ../input$$; mv ../input$$ ../input")
    line = f"meshwit exec --requires '{place}' 'stat -c %s config > size; echo started; read; cat config' <> ../input"
    assert run_around(shell, line, "echo newer > config; echo > ../input").stdout == "newer\n"
    assert shell.files()["size"] == b"4\n"


@pytest.mark.parametrize(
    ("step", "expected"),
    [("echo $text ran > notes", {"notes": b"mine ran\n"}), ("rm notes; echo $text > kept", {"kept": b"mine\n"})],
)
def test_a_run_does_not_destroy_a_version_that_it_has_not_read(shell, step, expected):
    line = f"echo old > notes; meshwit exec 'text=$(cat notes); {WAIT}; {step}'"
    run_around(shell, line, "echo mine > notes")
    assert shell.files() == expected | {"go": b""}


@pytest.mark.parametrize("lock", ["flock lock cat data > seen", "exec 9>> lock; cat data > seen"])
def test_a_run_that_may_rely_on_a_lock_is_repeated(shell, lock):
    run_around(shell, f"touch lock; echo half > data; meshwit exec '{lock}; {WAIT}'", "echo whole > data")
    assert shell.files()["seen"] == b"whole\n"


def test_a_python_call_counts_after_an_edit_but_sees_earlier_ones(shell):
    (shell.folder / "main.py").write_text("""
import functools, meshwit, os, pathlib, time
def read_and_wait():
    text = pathlib.Path("config").read_text()
    print("started", flush=True)
    while not os.path.exists("go"):
        time.sleep(0.1)
    return text
with meshwit.Executor(requires="not home") as executor:
    print(executor.submit(read_and_wait).result(), executor.submit(pathlib.Path("config").read_text).result())
""")
    assert run_around(shell, "printf old > config; python -u main.py", "printf new > config").stdout == "old new\n"
