"""A job does not wait for a device that is still importing what a call needs, or fetching its files."""

import os
import shlex
import shutil
import tempfile
import textwrap
from pathlib import Path

import psutil
import pytest

from tests.accounts import COPIES, with_view_and_copies
from tests.environments.packages import install
from tests.file_view.environments import ACTIVATE, PACKAGES, make_environment
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.long

MODULE = """
import os, time

def is_home():
    return os.stat("/proc/self/ns/net").st_ino == int(os.environ["NET"])

def wait_for(name):
    while not os.path.exists(f"{signals}/{{name}}"):
        time.sleep(0.05)

def note(name, text=""):
    with open(f"{signals}/{{name}}", "a") as file:
        print(text, file=file)

def work(item):
    wait_for("importing")
    note("calls", item)
    time.sleep(0.2)
    return is_home()

if not is_home():
    note("importing", os.getpid())
    wait_for("imported")
"""
CALLER = """
import os, meshwit
os.environ["NET"] = str(os.stat("/proc/self/ns/net").st_ino)
import slow

with meshwit.Executor(local=["{signals}"]) as executor:
    assert all(executor.map(slow.work, range(6), timeout=200))
    open("{signals}/imported", "w").close()
    count = 6
    while all(list(executor.map(slow.work, range(count, count := count + 4), timeout=200))):
        assert count < 400
print(count)
"""
GATES = """
import os, time

def is_home():
    return os.stat("/proc/self/ns/net").st_ino == int(os.environ.get("NET") or os.stat("/proc/self/ns/net").st_ino)

def has(name):
    return os.path.exists(f"{signals}/{{name}}")

def wait_for(name):
    deadline = time.monotonic() + {patience}
    while not has(name):
        assert time.monotonic() < deadline, name
        time.sleep(0.05)

def note(name):
    with open(f"{signals}/{{name}}", "a") as file:
        print(os.getpid(), file=file)

def hold(arrival, release):
    if not is_home():
        note(arrival)
        wait_for(release)

def hang(arrival, _):
    if not is_home():
        note(arrival)
        time.sleep(3600)
"""
HEAVY_MODULE = """
import gates, importlib, time
gates.hold("importing", "released")
if not gates.is_home():
    importlib.import_module("wave")
    assert open("weights").read() == "unread so far"
    gates.note("loaded")

def work(item):
    time.sleep(0.1)
    return gates.is_home()
"""
ROUNDS = """
import os
os.environ["NET"] = str(os.stat("/proc/self/ns/net").st_ino)
import gates, heavy, meshwit

def run_map(function=heavy.work):
    with meshwit.Executor(local=["{signals}"])._reuse_processes() as executor:  # as `meshwit.map` and joblib do
        return list(executor.map(function, range(6), timeout={patience}))

def run_until(name, function=heavy.work):
    for _ in range(100):
        assert all(run_map(function))
        if gates.has(name):
            return
    raise AssertionError(name)
"""
PACKAGE = """
import os, time
IMPORTER, is_home = os.getpid(), os.stat("/proc/self/ns/net").st_ino == int(os.environ["NET"])
if not is_home:
    with open("{signals}/pipe") as pipe:  # a template must not write, so a pipe shows that it is importing
        pipe.read()
    import wave

def work(item):
    time.sleep(0.1)
    return None if is_home else (IMPORTER == os.getpid(), __file__)
"""
PACKAGE_CALLER = """
import contextlib, os
os.environ["NET"] = str(os.stat("/proc/self/ns/net").st_ino)
import meshwit, slow

def run_map():
    with meshwit.Executor(local=["{signals}"])._reuse_processes() as executor:
        return next(filter(None, list(executor.map(slow.work, range(6), timeout={patience}))), None)

def open_pipe():
    assert not run_map()
    with contextlib.suppress(OSError):
        return os.open("{signals}/pipe", os.O_WRONLY | os.O_NONBLOCK)

pipe = next(filter(None, (open_pipe() for _ in range(200))))
assert not any(run_map() for _ in range(4))
os.close(pipe)  # any further import would wait for ever
print(*next(filter(None, (run_map() for _ in range(100)))))
"""
STALLING_RUN = """
if [ $(readlink /proc/self/ns/net) != "$NET" ]; then
    : > $S/away$1; cksum < big && : > $S/ended
elif [ $1 = 1 ]; then
    until [ -e $S/away2 -a -e $S/away3 ]; do sleep 0.2; done; cksum < big
else
    timeout 120 sh -c 'until [ -e $S/ended ]; do sleep 0.2; done'; cksum < big
fi
"""
"""The first run at home lasts until both others have begun. A recalled one keeps the slot until the last has ended."""


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1") as made:
        yield made


def make_signals(desk):
    """Return a folder that both devices use directly, so that it also shows the calls that were discarded."""
    (folder := Path(tempfile.mkdtemp(dir=desk.base))).chmod(0o777)
    (folder / "calls").touch()
    (folder / "calls").chmod(0o666)
    return folder


@with_view_and_copies
def test_a_call_is_taken_back_during_its_imports_and_the_process_helps_later(both, desk):
    signals = make_signals(desk)
    (both.folder / "slow.py").write_text(MODULE.format(signals=signals))
    (both.folder / "main.py").write_text(CALLER.format(signals=signals))
    done = both("python main.py")
    calls = sorted(map(int, (signals / "calls").read_text().split()))
    assert calls[:7] == list(range(7)) and set(calls) == set(range(int(done.stdout)))
    assert len((signals / "importing").read_text().split()) == 1
    assert "discarded" not in done.stderr and "does not help" not in done.stderr


def write_rounds(shell, signals, program):
    values = {"signals": signals, "patience": PATIENCE_S}
    files = {"gates.py": GATES.format(**values), "heavy.py": HEAVY_MODULE}
    files |= {"weights": "unread so far", "main.py": ROUNDS.format(**values) + textwrap.dedent(program)}
    for name, text in files.items():
        (shell.folder / name).write_text(text)


def list_pids(signals, name):
    return list(map(int, (signals / name).read_text().split()))


@with_view_and_copies
@pytest.mark.parametrize("function", ["heavy.work", "lambda item: heavy.work(item)"], ids=["named", "sent"])
def test_one_import_outlasts_many_maps_and_reads_files_between_them(both, desk, function):
    program = f"""
        run_until("importing", {function})
        assert all(all(run_map({function})) for _ in range(4))
        gates.note("released")
        gates.wait_for("loaded")
        assert any(False in run_map({function}) for _ in range(100))
    """
    write_rounds(both, signals := make_signals(desk), program)
    done = both("python main.py")
    assert len(list_pids(signals, "importing")) == 1
    assert "discarded" not in done.stderr and "does not help" not in done.stderr


def test_a_process_that_starts_after_its_map_has_ended_imports_for_the_next(both, desk):
    program = """
        run_until("starting")
        assert not gates.has("importing")
        gates.note("started")
        gates.note("released")
        gates.wait_for("loaded")
        assert any(False in run_map() for _ in range(100))
    """
    write_rounds(both, signals := make_signals(desk), program)
    (both.folder / "sitecustomize.py").write_text("import gates; gates.hold('starting', 'started')")
    both("PYTHONPATH=$PWD:$PYTHONPATH python main.py")
    assert len(list_pids(signals, "importing")) == 1


@with_view_and_copies
def test_a_warm_up_ends_with_its_program(both, desk):
    program = """
        run_until("importing")
        run_map()
        gates.note("finished")
        gates.wait_for("seen")
    """
    write_rounds(both, signals := make_signals(desk), program)
    (both.folder / "heavy.py").write_text(HEAVY_MODULE.replace("gates.hold(", "gates.hang("))
    process = both.start("python main.py")
    wait_for((signals / "finished").exists, "the last map", *desk.devices)
    [pid] = list_pids(signals, "importing")
    assert psutil.pid_exists(pid)
    (signals / "seen").touch()
    both.finish(process)
    wait_for(lambda: not psutil.pid_exists(pid), "the end of the process", *desk.devices)


@pytest.mark.parametrize("variables", [{}, COPIES], ids=["template", "built-environment"])
def test_the_import_of_an_installed_package_outlasts_many_maps(variables):
    def prepare(desk):
        (index := desk.base / "index").mkdir()
        for device in desk.devices:
            desk.configure(device, is_bare=False)
            device.variables |= {"UV_DEFAULT_INDEX": index.as_uri(), "UV_PYTHON_DOWNLOADS": "never"}

    with desk_of(2, "--slots", "1", prepare=prepare, variables=variables) as desk:
        shell, signals = desk.shell("work"), make_signals(desk)
        os.mkfifo(signals / "pipe")
        (signals / "pipe").chmod(0o666)
        make_environment(desk, shell, {})
        install(shell.folder / PACKAGES, "slow", "1.0", code=PACKAGE.format(signals=signals))
        (shell.folder / "main.py").write_text(PACKAGE_CALLER.format(signals=signals, patience=PATIENCE_S))
        desk.give()
        has_imported_itself, file = shell(f"{ACTIVATE}; python main.py").stdout.split()
        assert (has_imported_itself == "True") == ("/environments/" in file) == bool(variables)


def test_one_idle_slot_recalls_one_of_two_stalled_runs():
    with desk_of(3, "--slots", "1") as desk:
        slow = "tbf rate 16mbit burst 32kb latency 200ms"
        desk.caller.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell, signals = desk.shell("work"), make_signals(desk)
        (shell.folder / "run").write_text(STALLING_RUN)
        shell("head -c 30M /dev/urandom > big")
        done = shell(f"export NET=$(readlink /proc/self/ns/net) S={signals}; each --local $S sh run ::: 1 2 3")
        assert done.stdout == shell("cksum < big").stdout * 3
        assert "waited for files" in done.stderr and "2 on d0" in done.stderr


@pytest.mark.skipif(not shutil.which("make"), reason="needs make")
def test_a_recipe_that_waits_for_files_comes_back_to_an_idle_slot():
    with desk_of(2, "--slots", "1") as desk:
        (shell := desk.shell("job"))("head -c 200M /dev/urandom > big")
        (shell.folder / "Makefile").write_text("all: a b c\na b c:\n\tcksum < big > $@; sleep 2\n")
        desk.caller.host.run(shlex.split("tc qdisc replace dev eth0 root tbf rate 20mbit burst 32kb latency 50ms"))
        summary = shell("meshwit make -j").stderr
        assert "3 on d0" in summary and "came back to this device" in shell.explain()
        assert shell("cat a b c").stdout == 3 * shell("cksum < big").stdout


@pytest.mark.skipif(not shutil.which("make"), reason="needs make")
def test_a_recalled_recipe_is_cached():
    with desk_of(2, "--slots", "1") as desk:
        (shell := desk.shell("job"))("head -c 200M /dev/urandom > big")
        (shell.folder / "Makefile").write_text("all: a b\na b:\n\tcksum < big > $@; sleep 5\n")
        desk.caller.host.run(shlex.split("tc qdisc replace dev eth0 root tbf rate 20mbit burst 32kb latency 50ms"))
        assert "waited for files" in shell("meshwit make -j --cache-by content").stderr
        assert "2 on cache" in shell("rm a b; meshwit make -j --cache-by content").stderr
        assert shell("cat a b").stdout == 2 * shell("cksum < big").stdout
