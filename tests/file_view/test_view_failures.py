"""Whatever fails under a view, its attempt is discarded, no process hangs, and no mount remains."""

import contextlib
import os
import shlex
import signal
import sys
import time

import psutil
import pytest

from meshwit.bench.fingerprint import cpu_model
from meshwit.workspace.commits.journal_folders import hold_lock
from meshwit.workspace.file_view.blocks.block_cache import BlockCache
from tests.file_view.environments import DebugLog
from tests.file_view.user_hosts import desk_of
from tests.gates import GATED, serve_gates
from tests.mesh.devices import wait_for
from tests.netlab import command
from tests.portability import needs_linux

pytestmark = pytest.mark.processes

long = pytest.mark.long
SLOW_READ = "'(head -c 1M; sleep 2.01; cat) < {} | cksum > {}.sum'"
ON_WORKER = 'grep -q "^ *61001 *61002 " /proc/self/uid_map'
"""Succeeds on the second device only."""


def list_processes(desk, word):
    """Those on the second device that have a word in their name or command."""
    found = []
    for pid in command("ip", "netns", "pids", desk.devices[1].host.name).split():
        with contextlib.suppress(psutil.NoSuchProcess):
            if word in " ".join([(process := psutil.Process(int(pid))).name(), *process.cmdline()]):
                found.append(process)
    return found


def await_reader(desk):
    wait_for(lambda: list_sleepers(desk), "a run reads")


def list_sleepers(desk):
    return [found for found in list_processes(desk, "2.01") if found.name() == "sleep"]


def start_reading(shell, desk):
    shell("head -c 30M /dev/urandom > big")
    process = shell.start(f"each {SLOW_READ} ::: big")
    await_reader(desk)
    return process


def check_sum(shell):
    assert shell("cat big.sum").stdout == shell("cksum < big").stdout


def test_a_file_that_is_edited_while_a_run_reads_it(away, desk):
    process = start_reading(away, desk)
    [sleeper] = list_sleepers(desk)
    sleeper.suspend()
    away("head -c 30M /dev/urandom | dd of=big conv=notrunc")
    with contextlib.suppress(psutil.NoSuchProcess):  # reading ahead may have met the change
        sleeper.resume()
    away.finish(process)
    assert "1 attempt used a file that changed meanwhile" in away.explain()
    check_sum(away)


@long
@pytest.mark.parametrize("victim", ["launcher.py", "worker_main"])
def test_a_server_that_dies(away, desk, victim):
    process = start_reading(away, desk)
    victims = list_processes(desk, victim)
    assert victims
    for found in victims:
        found.kill()
    away.finish(process)
    check_sum(away)


@long
def test_the_server_of_a_python_call_dies(both, desk, gates):
    body = "file = open('data'); time.sleep(1.5); open(f'{n}', 'w').write(file.read())"
    code = f"import meshwit, time\n{GATED}\ndef f(n): {body}\nlist(meshwit.Executor().map(gated(f), range(12)))"
    process = both.start(f"echo content > data; python -c {shlex.quote(code)}")
    wait_for(lambda: (both.folder / "0").exists() and list_processes(desk, "meshwit-view"), "calls run")
    for found in list_processes(desk, "meshwit-view"):
        found.kill()
    both.finish(process)
    assert both("cat {0..11}").stdout == "content\n" * 12


@long
def test_illegal_instruction_excludes_device():
    def prepare(desk):
        # With another model, the peer would measure its speed, and under load be too slow to get a run.
        (older := desk.base / "cpuinfo").write_text(f"processor: 0\nmodel name: {cpu_model()}\nflags: fpu\n")
        desk.configure(desk.devices[1], replaced={"/proc/cpuinfo": str(older)})

    with desk_of(2, "--slots", "2", prepare=prepare) as desk, serve_gates(desk.devices) as gates:
        shell = desk.shell("work")
        signals = 'sleep 9 & kill -STOP $!; kill -9 $!; trap "echo {}" USR1; kill -USR1 $$'
        assert shell(f"each --requires 'not home' '{signals}' ::: a").stdout == "a\n"
        shell(f"echo 'if {ON_WORKER}; then kill -ILL $$; fi; sleep 0.2; echo done' > program")
        done = shell(f"each '{gates.add(shell)} bash program {{}} | cat > {{}}' ::: $(seq 12); cat {{1..12}}")
        assert done.stdout == "done\n" * 12 and "d1 is left out: a run used an instruction" in done.stderr


@long
def test_unsupported_operation_runs_without_view(both):
    server = "import socket; s = socket.socket(socket.AF_UNIX); s.bind('s'); s.listen(); s.accept()[0].send(b'hello')"
    client = "import socket; s = socket.socket(socket.AF_UNIX); s.connect('$PWD/s'); print(s.recv(9))"
    process = both.start(f'python -c "{server}"')
    wait_for((both.folder / "s").exists, "it listens")
    done = both(f'echo "{client}" > c.py; each "python c.py {{}} | cat" ::: $PWD')
    assert done.stdout == "b'hello'\n", done.stderr
    both.finish(process)
    assert both("mkfifo pipe; (echo through > pipe &); each 'cat $PWD/{} | cat' ::: pipe").stdout == "through\n"


@long
def test_processes_that_leave_their_group_are_ended(away, desk):
    done = away("each 'setsid sleep 600.5 > /dev/null 2>&1 & : {}' ::: 1", 1)
    assert "processes that it left running were killed" in done.stderr and not list_processes(desk, "600.5")


@long
def test_an_interrupted_run_keeps_its_new_files(away, desk):
    process = away.start("exec each 'mkdir d; echo step > d/{}; exec > log; echo open; sleep 2.01; sleep 60' ::: a")
    await_reader(desk)
    time.sleep(1.5)
    process.send_signal(signal.SIGINT)
    away.finish(process, None)
    assert away("cat d/a log").stdout == "step\nopen\n" and not list_processes(desk, "sleep 60")


@long
@pytest.mark.parametrize("fate", ["sleeps", "dies"])
def test_a_caller_that_goes_away(fate):
    with desk_of(2) as desk:
        shell = desk.shell("work", "meshwit each --requires 'not home'")
        process = start_reading(shell, desk)
        os.kill(desk.caller.peer.pid, signal.SIGSTOP if fate == "sleeps" else signal.SIGKILL)
        wait_for(lambda: not list_processes(desk, "cksum"), "the run ends", *desk.devices, patience_s=90)
        os.kill(desk.caller.peer.pid, signal.SIGCONT)
        if shell.finish(process, None) and process.returncode == 0:
            check_sum(shell)
        else:
            assert not (shell.folder / "big.sum").exists()
        desk.devices[1].stop()
        wait_for(lambda: not list_processes(desk, ""), "no process is left, and so no mount")


WRITING_TWICE = """
import meshwit, os, pathlib, time
with meshwit.Executor(requires="not home") as executor:
    executor.submit(pathlib.Path("first").touch).result()
    print(flush=True)
    while not os.path.exists("go"):
        time.sleep(0.05)
    print(executor.submit(lambda: os.rename("first", "second") or "renamed").result())
"""


@long
def test_a_call_whose_device_is_lost_during_its_commit_has_its_result():
    with desk_of(2, variables={"MESHWIT_DEBUG": "1"}) as desk:
        (shell := desk.shell("work")).folder.joinpath("main.py").write_text(WRITING_TWICE)
        with shell.start(f"exec {sys.executable} main.py") as process, contextlib.ExitStack() as stack:
            stack.callback(process.kill)
            process.stdout.readline()
            with hold_lock(next(desk.base.glob("d0/**/undo/locks/*"))):
                shell("touch go")
                log = DebugLog(desk.caller)
                wait_for(lambda: log.find(r"job \w+, attempt .*(?:\n    .*)*second"), "the commit waits", *desk.devices)
                desk.devices[1].kill()
                wait_for(lambda: "d1" not in desk.caller.alive(), "the device is lost", desk.caller)
            output, errors = process.communicate(timeout=60)
        assert output == "renamed\n" and (shell.folder / "second").exists(), errors


@long
def test_an_interrupt_stops_the_transfer_of_an_output():
    def list_large():
        return shell(f"find {desk.caller.cache} -size +1M", None).stdout

    with desk_of(2) as desk:
        slow = "tbf rate 16mbit burst 32kb latency 200ms"
        desk.devices[1].host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell = desk.shell("work", "meshwit each --requires 'not home'")
        process = shell.start("exec each 'head -c 100M /dev/urandom > {}' ::: large")
        wait_for(list_large, "the output travels", *desk.devices)
        process.send_signal(signal.SIGINT)
        shell.finish(process, None)
        wait_for(lambda: not list_large(), "its part is removed", *desk.devices)


@long
@pytest.mark.parametrize("limit", ["setting", "disk"])
def test_files_beyond_the_size_of_the_cache(limit):
    def prepare(desk):
        worker = desk.devices[1]
        (blocks := worker.cache / "blocks").mkdir()
        desk.configure(worker, disks={str(blocks): "64k"} if limit == "disk" else {})
        blocks.with_name("budget").write_text("20MB")

    with desk_of(2, "--slots", "2", prepare=prepare) as desk, serve_gates(desk.devices) as gates:
        shell = desk.shell("work")
        shell("head -c 60M /dev/urandom > big")
        expected = shell("cksum < big").stdout * 8

        def run(before):
            done = shell(f"each '{before} cat big | cksum; : {{}}' ::: $(seq 8)")
            assert done.stdout == expected
            return done.stderr

        if limit == "disk":  # d1 cannot even load the programs of a gate
            wait_for(
                lambda: "lost access to files" in run("sleep 0.5;") + shell.explain(), "d1 gets a run", *desk.devices
            )
        else:
            assert "on d1" in run(gates.add(shell))
            assert 0 < sum(file.stat().st_size for file in (desk.devices[1].cache / "blocks").glob("*/*")) < 21e6


@needs_linux("file views")
def test_a_damaged_block_is_absent(tmp_path):
    cache = BlockCache(tmp_path)
    cache.store("00ab", 0, b"content")
    assert cache.read("00ab", 0) == b"content"
    [file] = tmp_path.glob("*/*")
    file.write_bytes(bytes(file.stat().st_size))
    assert cache.read("00ab", 0) is None and not cache.has("00ab", 0)


@long
def test_localhost_resolves_to_caller(both, gates):
    server = both.start("echo page > index.html; exec python -m http.server 8765 --bind 127.0.0.1")
    fetch = "import urllib.request as r; get = lambda: r.urlopen('http://localhost:8765').read().decode()"
    tolerant = "def get_or_none(_):\n  time.sleep(0.3)\n  try: return get()\n  except OSError: return 'none'"
    wait_for(lambda: both(f'python -c "{fetch}; get()"', None).returncode == 0, "it listens")
    (both.folder / "get.py").write_text(f"{fetch}; print(get())")
    done = both(f"each -N0 '{gates.add(both)} python get.py 2>&1 | cat' ::: {{1..8}}")
    assert done.stdout.split() == ["page"] * 8 and "used a service of this device" in both.explain()
    calls = f"import meshwit, time; {fetch}\n{tolerant}\n{GATED}\n"
    calls += "print(*meshwit.Executor().map(gated(get_or_none), range(24)))"
    assert both(f"python -c {shlex.quote(calls)}").stdout.split() == ["page"] * 24
    server.terminate()
    both.finish(server, None)


def start_worker_process(desk):
    """A device's first process starts slowly, so the caller might take its run back before that has begun."""
    desk.shell("first")("each --requires 'not home' true ::: 1")


@long
def test_an_idle_caller_takes_back_a_run_from_a_slow_link():
    with desk_of(2, "--slots", "1") as desk:
        start_worker_process(desk)
        slow = "tbf rate 8mbit burst 32kb latency 200ms"
        desk.caller.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell = desk.shell("work")
        done = shell("head -c 60M /dev/urandom > big; each 'sleep 2; cksum < big; : {}' ::: 1 2 3")
        assert done.stdout == shell("cksum < big").stdout * 3
        assert "waited for files" in done.stderr and "3 on d0" in done.stderr


@long
@pytest.mark.parametrize("options", ["", "--detach"])
def test_the_leader_of_a_script_takes_back_a_run_from_a_slow_link(options):
    with desk_of(2, "--slots", "1") as desk:
        start_worker_process(desk)
        (shell := desk.shell("work"))("head -c 60M /dev/urandom > big")
        run = 'Program.Run("sleep 2; cksum < $(echo bi)g > {}.out", i).exit_code'
        (shell.folder / "job.wit").write_text(f"Job:Main() {{ Trace(Grid.ForEach(i in [1, 2, 3]) => {run}); }}")
        desk.caller.host.run(shlex.split("tc qdisc replace dev eth0 root tbf rate 8mbit burst 32kb latency 200ms"))
        done = shell(f"meshwit run --standbys 0 {options} job.wit")
        wait_for(lambda: all(job["state"] == "completed" for job in desk.caller.get("jobs")), "the job's end")
        assert shell("cat 1.out 2.out 3.out").stdout == shell("cksum < big").stdout * 3
        assert options or "waited for files" in done.stderr


@long
def test_the_transfers_of_one_command_do_not_idle_a_device_for_another():
    with desk_of(2, "--slots", "1") as desk:
        desk.caller.host.run(shlex.split("tc qdisc replace dev eth0 root tbf rate 50mbit burst 32kb latency 200ms"))
        shell = desk.shell("work")
        for name in "ab":
            shell(f"for n in {{1..20}}; do head -c 4M /dev/urandom > {name}$n.in; done")
            shell(f"each 'sleep 0.2; cat {{}} > {{.}}.out' ::: {name}*.in")
        assert "2 on d1" in shell("each 'sleep 4; : {}' ::: 1 2 3 4").stderr


@long
def test_a_busy_caller_and_a_timeout_take_nothing_back_from_a_slow_link():
    with desk_of(2, "--slots", "1") as desk:
        slow = "tbf rate 16mbit burst 32kb latency 200ms"
        desk.caller.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell = desk.shell("work")
        done = shell("each -j4 'sleep 20; : {}' ::: 1 2 3 4")
        assert not shell.count_repeats() and "2 on d1" in done.stderr
        line = "meshwit exec --requires 'not home' --timeout 8 'echo half > out; cksum < big'"
        shell(f"head -c 60M /dev/urandom > big; {line}", 124)
        assert shell("cat out").stdout == "half\n"


@long
def test_lookups_behind_prefetched_blocks_count_as_waiting():
    """The other device is late, and is sent the file that the first two runs have read while it only looks up names."""
    with desk_of(2, "--slots", "1") as desk:
        start_worker_process(desk)
        slow = "tbf rate 8mbit burst 8mb latency 200ms"
        desk.caller.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", *slow.split()])
        shell = desk.shell("work")
        shell("head -c 60M /dev/urandom > big; mkdir d{1..40}")
        late = '[ $(readlink /proc/self/ns/net) = "$NET" ] || { sleep 8; for d in d*; do test -e $d/x; done; }'
        (shell.folder / "late").write_text(late)
        done = shell("export NET=$(readlink /proc/self/ns/net); each 'sleep 2; sh late; cksum < big; : {}' ::: 1 2 3")
        assert done.stdout == shell("cksum < big").stdout * 3
        assert "waited for files" in done.stderr and "3 on d0" in done.stderr
