"""A job does not wait for a device that is still importing what a call needs, or fetching its files."""

import shlex
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.accounts import with_view_and_copies
from tests.file_view.user_hosts import desk_of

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
SLOW_MODULE = """
import os, time
is_home = os.stat("/proc/self/ns/net").st_ino == int(os.environ["NET"])
time.sleep(0 if is_home else 8)

def work(item):
    time.sleep(0.2)
    return os.stat("/proc/self/ns/net").st_ino == int(os.environ["NET"])
"""
LOOPING_CALLER = """
import os, meshwit
os.environ["NET"] = str(os.stat("/proc/self/ns/net").st_ino)
import slow
print("helped" if any(False in list(meshwit.map(slow.work, range(6))) for _ in range(12)) else "idle")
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


def test_a_device_gets_to_start_although_each_map_is_shorter_than_that(both):
    (both.folder / "slow.py").write_text(SLOW_MODULE)
    (both.folder / "main.py").write_text(LOOPING_CALLER)
    assert both("python main.py").stdout == "helped\n"


def test_one_idle_slot_recalls_one_of_two_stalled_runs():
    with desk_of(3, "--slots", "1") as desk:
        slow = "tbf rate 16mbit burst 32kb latency 200ms"
        desk.caller.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell, signals = desk.shell("work"), make_signals(desk)
        (shell.folder / "run").write_text(STALLING_RUN)
        shell("head -c 30M /dev/urandom > big")
        done = shell(f"export NET=$(readlink /proc/self/ns/net) S={signals}; each --local $S sh run ::: 1 2 3")
        assert done.stdout == shell("cksum < big").stdout * 3
        assert "waited for files while this device was idle" in done.stderr and "2 on d0" in done.stderr


@pytest.mark.skipif(not shutil.which("make"), reason="needs make")
def test_a_recalled_recipe_is_cached():
    with desk_of(2, "--slots", "1") as desk:
        (shell := desk.shell("job"))("head -c 200M /dev/urandom > big")
        (shell.folder / "Makefile").write_text("all: a b\na b:\n\tcksum < big > $@; sleep 5\n")
        desk.caller.host.run(shlex.split("tc qdisc replace dev eth0 root tbf rate 20mbit burst 32kb latency 50ms"))
        assert "waited for files" in shell("meshwit make -j --cache-by content").stderr
        assert "2 on cache" in shell("rm a b; meshwit make -j --cache-by content").stderr
        assert shell("cat a b").stdout == 2 * shell("cksum < big").stdout
