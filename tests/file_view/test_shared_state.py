"""Tasks in views keep to the locks, listings and memory that they share with each other and with other programs."""

import re

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import GATED
from tests.mesh.devices import wait_for

pytestmark = pytest.mark.long
KEEP_ONE = "import os, sys, time; n = len([f for f in os.listdir() if f in 'ab']); %s; n > 1 and os.remove(sys.argv[1])"
LOCKF = 'python -c \'import fcntl, os, sys; fcntl.lockf(f := open("l", "a+"), fcntl.LOCK_EX); os.system(sys.argv[1])\''
LOCKS = {
    "file": 'flock l sh -c "$1"',
    "folder": 'flock . sh -c "$1"',
    "descriptor": 'exec 9> l; flock 9; sh -c "$1"',
    "lockf": f'{LOCKF} "$1"',
    "mkdir": 'until mkdir l 2> /dev/null; do sleep 0.2; done; sh -c "$1"; rmdir l',
}


@pytest.fixture(scope="module")
def desk():
    def separate_memory(made):
        made.configure(made.devices[1], disks={"/dev/shm": "2G"})

    with desk_of(2, "--slots", "2", prepare=separate_memory) as made:
        yield made


def run_python(shell, code):
    (shell.folder / "main.py").write_text(f"import glob, meshwit, os, pathlib, shutil, time\n{GATED}\n{code}")
    return shell("python main.py")


@pytest.mark.parametrize(("script", "step"), [("../s.py", "import json"), ("s.py", "0"), ("s.py", "import json")])
def test_a_listing_by_python_is_validated(both, script, step):
    (both.folder / script).write_text(KEEP_ONE % f"{step}; time.sleep(1.5)")
    assert both(f"touch a b; each --requires home python -S {script} ::: a b; ls [ab] | wc -l").stdout == "1\n"


@pytest.mark.parametrize("program", ["s.py", "-m s"])
def test_a_listing_for_imports_is_not(both, program):
    (both.folder / "s.py").write_text("import json, os, sys, time; time.sleep(1); os.remove(sys.argv[1])")
    both(f"touch a b; each --requires home python -B {program} ::: a b")
    assert not both.count_repeats()


def test_runs_that_look_for_a_free_folder_get_one_each(both, gates):
    choose = "n=1; while [ -e run$n ]; do n=$((n + 1)); done; mkdir -p run$n/logs"
    done = both(f"each '{choose}; sleep 1; echo {{}} >> run$n/logs/all; {gates.add(both)}' ::: a b c; ls")
    assert done.stdout.split() == ["run1", "run2", "run3"]
    line = f"each 'mkdir -p out/logs; sleep 1; touch out/logs/{{}}; {gates.add(both)}' ::: a b c"
    both(line)
    assert not both.count_repeats()


@pytest.mark.parametrize("make", ["os.makedirs(path, exist_ok=True)", "path.mkdir(parents=True, exist_ok=True)"])
def test_calls_that_look_for_a_free_folder_get_one_each(both, make):
    code = f"""
def call(name):
    path = pathlib.Path(next(f"run{{n}}" for n in range(9) if not os.path.exists(f"run{{n}}")), "logs")
    {make}
    time.sleep(1.5)
    (path / name).touch()
list(meshwit.Executor(requires="not home").map(call, "abc"))
"""
    run_python(both, code)
    assert both("ls -d run*").stdout.split() == ["run0", "run1", "run2"]


@pytest.mark.parametrize(
    "step",
    [
        "n=$(cat d/e/n); sleep 1; echo $((n + 1)) > d/e/n",
        "[ -e d/e/n ] || echo head >> d/e/n; sleep 1; echo row >> d/e/n",
        "echo row >> d/e/n; sleep 1; wc -l < d/e/n >> d/e/n",
    ],
)
def test_runs_share_a_file_in_a_folder_that_each_has_created(both, gates, step):
    expected = both(f"for k in 1 2 3; do mkdir -p d/e; {step}; done; cat d/e/*; rm -r d").stdout
    assert both(f"each 'mkdir -p d/e; {step}; {gates.add(both)} true {{}}' ::: 1 2 3; cat d/e/*").stdout == expected


@pytest.mark.parametrize("kind", LOCKS)
def test_a_run_waits_for_the_lock_of_another_program(both, kind):
    (both.folder / "locked").write_text(LOCKS[kind])
    holder = both.start("sh locked 'echo half > d; sleep 5; echo whole > d'")
    wait_for((both.folder / "d").exists, "it has the lock")
    assert both("each --timeout 100 sh locked ::: 'cat d'").stdout == "whole\n"
    both.finish(holder)


def test_two_jobs_count_under_one_lock(both):
    (both.folder / "count").write_text("exec 9> ../l; flock 9; n=$(cat ../n); echo $((n + 1)) > ../n")
    jobs = "for job in a b; do mkdir $job; (cd $job; seq 40 | each sh ../count) & done; wait"
    assert both(f"echo 0 > n; {jobs}; cat n").stdout == "80\n"


def test_calls_count_under_a_folder_as_their_lock(both, gates):
    code = """
def count(_):
    while True:
        try:
            os.mkdir("lock")
            break
        except FileExistsError:
            time.sleep(0.001)
    value = int(file.read_text())
    file.write_text(str(value + 1))
    os.rmdir("lock")
    time.sleep(0.05)
(file := pathlib.Path("n")).write_text("0")
list(meshwit.Executor().map(gated(count), range(150)))
print(file.read_text())
"""
    assert run_python(both, code).stdout == "150\n"


@pytest.mark.parametrize(("change", "rest"), [(": >", ""), ("echo cut >", "cut\n"), ("truncate -s 0", "")])
def test_a_log_stays_connected_to_its_writer(both, change, rest):
    line = f"exec 7>> log; echo old >&7; each '{change} {{}}' ::: log 7>&-; echo new >&7; cat log"
    assert both(line).stdout == f"{rest}new\n"


def test_runs_do_not_see_kept_files():
    with desk_of(1, has_peers=False) as desk:
        shell = desk.shell("work")
        desk.configure(desk.caller, disks={str(shell.folder): "10M"})
        runs = "each --here -j1 ::: 'rm old' 'grep -r token .' 'find . -type f -delete'"
        done = shell(f"cd $PWD; echo token > old; {runs}; cat .meshwit-undo/*/*")
    assert done.stdout == "token\n"


@pytest.fixture
def memory(both):
    """A name in the caller's /dev/shm."""
    yield (path := both("mktemp -u -p /dev/shm").stdout.strip())
    both(f"rm -rf {path}*")


@pytest.mark.parametrize(
    ("setup", "step"),
    [
        ("mkdir $m; touch $m/1 $m/2", "len(glob.glob(m + '/*')) == 2"),
        ("touch $m.1", "len(glob.glob(m + '.*')) == 1"),
        (":", "shutil.move(name, m + name) > ''"),
    ],
    ids=["read", "list", "move"],
)
@pytest.mark.parametrize("kind", ["runs", "calls"])
def test_tasks_use_the_shared_memory_of_their_caller(both, gates, memory, setup, step, kind):
    both(f"m={memory}; touch {{1..8}}; {setup}")
    code = f"m = {memory!r}\ndef call(name): time.sleep(0.5); return {step}\n"
    if kind == "runs":
        (both.folder / "s.py").write_text(f"import glob, shutil, sys, time\n{code}print(call(sys.argv[1]))")
        done = both(f"each {gates.add(both)} python s.py ::: {{1..8}}")
    else:
        done = run_python(both, code + "print(*meshwit.Executor().map(gated(call), '12345678'))")
    assert done.stdout.split() == ["True"] * 8
    assert both(f"ls -d ? {memory}? | wc -l").stdout == "8\n"


def test_processes_of_a_task_share_memory_on_another_device(away):
    (away.folder / "work.py").write_text("""
import multiprocessing, multiprocessing.shared_memory
def add():
    block = multiprocessing.shared_memory.SharedMemory(create=True, size=10**6)
    block.unlink()
    add.lock = multiprocessing.get_context("spawn").Lock()
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return sum(pool.map(abs, [-1, -2]))
""")
    assert away("each python -c ::: 'import work; print(work.add())'").stdout == "3\n"
    call = "import work; print(meshwit.Executor(requires='not home').submit(work.add).result())"
    assert run_python(away, call).stdout == "3\n"


@pytest.mark.parametrize("requires", ["home", "not home"])
def test_calls_have_the_umask_of_their_caller(both, requires):
    code = f"""
executor = meshwit.Executor(requires={requires!r})
for name, mask in ("a", 0o077), ("b", 0o002):
    os.umask(mask)
    executor.submit(lambda name: open(name, "w").close(), name).result()
"""
    run_python(both, code)
    assert both("stat -c %a a b").stdout.split() == ["600", "664"]


@pytest.mark.long
@pytest.mark.parametrize("folder", ["out", "../made/deep"])
def test_making_a_folder_again_in_a_later_job_causes_no_repeat(both, gates, folder):
    def run(command):
        return both(f"rm -rf {folder}; each '{command}; {gates.add(both, 'd1', 'd1')}' ::: 1 2 3 4")

    for _ in range(2):
        run(f"mkdir -p {folder}; sleep 1; echo > {folder}/{{}}")
        assert not both.count_repeats()
    assert run(f"[ -d {folder} ] || echo first; mkdir -p {folder}; sleep 1; : {{}}").stdout == "first\n"


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        "echo b >> f; ln f g",
        "ln f g; echo b > f",
        "ln f g; echo b >> g",
        "echo a > f; ln f g",
        "echo b >> f; mv f h; ln h g",
    ],
)
def test_a_hard_link_to_a_modified_file_causes_no_repeat(away, command):
    show = "grep -H . *; stat -c '%n %h %a' *"
    expected = away(f"echo a > f; {command}; {show}; rm *").stdout
    done = away(f"echo a | tee f > old; each '{command}; rm {{}}' ::: old; {show}")
    assert done.stdout == expected and not away.count_repeats()
    away(re.search(r"meshwit undo \w+", done.stderr)[0])
    assert away.files() == {"f": b"a\n", "old": b"a\n"}
