"""The caches and logs of tools cause no repeats, and wasted work is explained."""

import json
import re

import pytest

from tests.accounts import with_view_and_copies
from tests.gates import GATED

pytestmark = pytest.mark.long
AWAY = "--requires 'not home'"
COUNT = """
import os, pathlib, sys, time
folder = pathlib.Path(os.path.expanduser(%r))
folder.mkdir(parents=True, exist_ok=True)
(folder / "CACHEDIR.TAG").touch()
count = int((folder / "count").read_text()) if (folder / "count").exists() else 0
time.sleep(1)
(folder / "count").write_text(str(count + 1))
(folder / f"entry{sys.argv[1]}").touch()
"""


@pytest.mark.main_path
@pytest.mark.parametrize("folder", [".tool", "~/.cache/tool", "~/.npm/_logs"])
def test_uncontested_state_is_kept_and_nothing_is_repeated(shell, gates, folder):
    (shell.folder / "tool.py").write_text(COUNT % folder)
    gate = gates.add(shell, "d1", "d1")
    first = shell(f"each 'python tool.py {{}}; {gate}' ::: 1 2 3 4")
    assert not shell.count_repeats()
    done = shell(f"each {AWAY} python tool.py ::: 5 6; ls {folder}")
    assert done.stdout.split() == ["CACHEDIR.TAG", "count", *(f"entry{n}" for n in range(1, 7))]
    assert not shell.count_repeats() and "replaced" not in first.stderr + done.stderr


@with_view_and_copies
def test_a_tagged_folder_causes_no_repeat_and_does_not_obstruct_an_undo(shell):
    (shell.folder / "tool.py").write_text(COUNT % ".tool")
    shell("python tool.py 0; each --title tagged 'python tool.py {}; touch {}.out' ::: 1 2 3 4")
    assert not shell.count_repeats()
    assert shell("python tool.py 1; meshwit undo tagged >&2 && ls").stdout == "tool.py\n"


@pytest.mark.parametrize(
    ("folder", "before", "argument"),
    [
        ("target", ":", ""),
        ("~/.cache/named", ":", "~/.cache/named"),
        (".", "mkdir -p ~/.cache/job; cd ~/.cache/job", ""),
    ],
    ids=["visible", "named", "working folder"],
)
def test_data_in_a_cache_folder_stays_serial(shell, folder, before, argument):
    (script := shell.folder / "tool.py").write_text(COUNT % folder)
    assert shell(f"{before}; each 'python {script} {{}} {argument}' ::: 1 2 3; cat {folder}/count").stdout == "3"


@pytest.mark.parametrize("journal", ["wal", "delete"])
def test_a_database_that_a_library_keeps_open_does_not_keep_calls_at_home(shell, journal):
    (shell.folder / "library.py").write_text(f"""
import os, sqlite3
os.makedirs(folder := os.path.expanduser("~/.cache/{journal}"), exist_ok=True)
database = sqlite3.connect(f"{{folder}}/usage.db", isolation_level=None, check_same_thread=False)
database.executescript("pragma journal_mode = {journal}; create table if not exists uses (n)")
""")
    (shell.folder / "main.py").write_text("""
import meshwit
def use(n):
    from library import database
    database.execute("insert into uses values (?)", [n])
    with open(f"{n}.out", "w") as file:
        file.write(str(n))
use(0)
list(meshwit.Executor(requires="not home").map(use, range(1, 7)))
from library import database
print(*database.execute("pragma integrity_check").fetchone(), *database.execute("select n from uses"))
""")
    assert shell("python main.py && cat *.out").stdout == "ok (0,)\n0123456"


def test_calls_with_onnxruntime_run_on_another_device(shell):
    pytest.importorskip("onnxruntime")
    code = "lambda n: __import__('onnxruntime').get_device()"
    line = f"""python -c "import meshwit; print(*meshwit.Executor(requires='not home').map({code}, range(4)))" """
    assert shell(line).stdout.split() == ["CPU"] * 4


@pytest.mark.parametrize(
    "step",
    [
        "sqlite3.connect('trials').executescript('create table if not exists t (n); insert into t values (1)')",
        "kept.append(open('trials', 'w'))",
    ],
    ids=["database", "open file"],
)
def test_a_discarded_call_is_reported(shell, gates, step):
    (shell.folder / "main.py").write_text(f"""
import meshwit, sqlite3, time
{GATED}
kept = []
def trial(_):
    time.sleep(1)
    {step}
trial(0)
kept.clear()
list(meshwit.Executor().map(gated(trial), range(12)))
""")
    assert re.search("a call was discarded .*trials", shell("python main.py").stderr)


def test_a_mkdir_that_tests_each_folder_first_causes_no_repeat(shell, gates):
    """The program stands in for that of uutils."""
    source = """#include <sys/stat.h>
        int main(int n, char **a) { struct stat s; return stat(a[2], &s) && mkdir(a[2], 0777); }"""
    shell(f"mkdir bin; echo '{source}' | gcc -xc -o bin/mkdir -")
    gate = gates.add(shell, "d1", "d1")
    shell(f"each 'bin/mkdir -p out; sleep 1; touch out/{{}}; {gate}' ::: 1 2 3 4")
    assert not shell.count_repeats()
    line = f"each 'sleep 1; : {{}}; [ -d new ] || echo first; sleep 1; bin/mkdir -p new; {gates.add(shell)}' ::: 1 2 3"
    assert shell(line).stdout == "first\n"


def test_conflicts_are_explained_with_their_file_and_a_remedy(shell, gates):
    add = f"n=$(cat total); sleep 1; echo $((n + {{}})) > total; {gates.add(shell)}"
    messages = shell(f"echo 0 > total; each --title sums '{add}' ::: 10 20 30").stderr
    assert re.search("because a run used total, .*-j1", messages)
    line, totals = (line for line in shell("meshwit explain sums").stdout.splitlines() if "repeated" in line)
    assert totals.endswith("had to be repeated: total")
    assert re.match(r"items? \d \(\d0\).* used total, which changed meanwhile", line)
    job = json.loads(shell("meshwit status sums --json").stdout)
    assert sum(job["peers"].values()) == job["done"] == 3


def test_the_remedy_for_an_unknown_tool_works(shell):
    (shell.folder / "tool.py").write_text(COUNT % "state")
    line = "each python tool.py ::: 1 2 3"
    remedy = re.search(r"set (MESHWIT\S+)", shell(f"python tool.py 0; {line}").stderr)[1]
    assert "used state/count" not in shell(f"export {remedy}; {line}").stderr + shell.explain()


def test_a_lone_command_may_use_the_free_cores(shell):
    def count(options=""):
        return int(shell(f"meshwit exec {AWAY} {options} nproc").stdout)

    assert (count(), count("--cores 1")) == (2, 1)
    busy = shell.start(f"exec meshwit exec {AWAY} 'echo started; sleep 600'")
    try:
        assert busy.stdout.readline() == "started\n"
        assert count() == 1
    finally:
        busy.terminate()
        shell.finish(busy, None)
