"""A device that has only meshwit uses the caller's files and software, at the caller's paths."""

import json
import re
import shutil

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import serve_gates
from tests.mesh.devices import wait_for
from tests.programs.hosts import adopt

pytestmark = pytest.mark.processes

long = pytest.mark.long
needs_gcc = pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
CALLS = """
import ctypes, os, sys, meshwit
from pathlib import Path

def call(number):
    data = (Path(__file__).parent / "data" / "a").read_text() + Path("../above").read_text()
    os.makedirs(os.path.expanduser("~/results"), exist_ok=True)
    Path(f"~/results/{number}").expanduser().write_text(data)
    return sys.prefix, os.getuid(), os.environ["PATH"]

with meshwit.Executor(requires="not home") as executor:
    assert set(executor.map(call, range(6))) == {call(6)}
"""


def write(shell, desk, **files):
    for name, text in files.items():
        (shell.folder / name.replace("_py", ".py").replace("_wit", ".wit")).write_text(text)
    desk.give(shell.folder)


def test_run_has_caller_paths_programs_and_variables(away):
    away("mkdir -p ~/bin ~/.config ../out; echo setting > ~/.config/tool; echo input > ~/input; ln -s ~/.config link")
    away("printf '#!/bin/sh\\ncat ~/.config/tool link/tool; id -u; echo $COLOUR $PWD; readlink -f \"$1\"' > ~/bin/tool")
    line = "chmod +x ~/bin/tool; export PATH=~/bin:$PATH COLOUR=red; %s"
    expected = away(line % "tool ~/input").stdout
    done = away(line % "each 'tool {} | tee ../out/copy; mv {} ~/moved' ::: ~/input")
    assert done.stdout == expected == away("cat ../out/copy").stdout
    assert "used a file view: d1" in away.explain() and "1 on d1" in done.stderr
    job = re.search(r"meshwit (?:undo|explain) (\w+)", away("each 'rm ~/moved; : {}' ::: 1").stderr)[1]
    assert away(f"meshwit undo {job}; cat ~/moved").stdout.endswith("input\n")


def test_a_call_has_the_files_and_python_of_its_caller(away, desk):
    write(away, desk, main_py=CALLS)
    away("mkdir data; printf a > data/a; printf b > ../above; python main.py")
    assert away("cat ~/results/*").stdout == "ab" * 7


@long
@pytest.mark.main_path
def test_a_script_runs_the_callers_programs_on_both_devices(both, desk, gates):
    call = f'Program.Run("mine {{}} > ~/from{{}}; {gates.add(both)}", i)'
    script = f"Job:Main() {{ MapCollection:rows = Grid.ForEach(i in Int.Range(1, 13)) => {call}; Return(rows); }}"
    write(both, desk, job_wit=script, mine="#!/bin/sh\necho $1 $COLOUR")
    done = both("chmod +x mine; PATH=$PWD:$PATH COLOUR=blue meshwit run job.wit --json")
    assert '"d1"' in done.stdout and '"d0"' in done.stdout
    assert both("cat ~/from{1..12}").stdout == "".join(f"{number} blue\n" for number in range(1, 13))


@long
@needs_gcc
def test_a_call_loads_a_library_beside_its_module(away, desk):
    module = "import ctypes, pathlib\nlib = ctypes.CDLL(str(pathlib.Path(__file__).with_name('libk.so')))\n"
    main = "import k, meshwit\nprint(list(meshwit.Executor(requires='not home').map(k.first_byte, ['x', 'y'])))"
    source = '#include <stdio.h>\nint first(char *p) { FILE *f = fopen(p, "r"); int c = getc(f); fclose(f); return c; }'
    write(
        away, desk, k_py=module + "def first_byte(name): return lib.first(name.encode())", main_py=main, source=source
    )
    assert (
        away("gcc -xc -shared -fPIC source -o libk.so; printf A > x; printf B > y; python main.py").stdout
        == "[65, 66]\n"
    )


@long
def test_only_what_is_read_is_sent_and_only_once(away, desk):
    def count_bytes(line):
        before = int(desk.devices[1].host.run(["cat", "/sys/class/net/eth0/statistics/rx_bytes"]))
        output = away(line).stdout
        return int(desk.devices[1].host.run(["cat", "/sys/class/net/eth0/statistics/rx_bytes"])) - before, output

    away("truncate -s 1G big; head -c 1M /dev/urandom | dd of=big bs=1M seek=500 conv=notrunc; echo > small")
    line = "'dd if={} bs=1M skip=500 count=1 | cksum'"
    count_bytes(f"each {line} ::: small")
    first, output = count_bytes(f"each {line} ::: big")
    second = count_bytes(f"each {line} ::: big")[0]
    print(f"received {first:,} bytes, and then {second:,}")
    assert output == away("dd if=big bs=1M skip=500 count=1 | cksum").stdout
    assert 2**20 < first < 4 * 10**6 and second < 100_000
    away("printf other-content | dd of=big bs=1M seek=500 conv=notrunc")
    assert away(f"each {line} ::: big").stdout == away("dd if=big bs=1M skip=500 count=1 | cksum").stdout != output


@long
def test_inputs_and_earlier_results_are_not_stored_again(both, desk):
    def measure_caches():
        return sum(file.stat().st_size for device in desk.devices for file in device.cache.rglob("*"))

    both("mkdir o; head -c 100M /dev/urandom > big; touch {1..6}.txt")
    before, inode = measure_caches(), (both.folder / "big").stat().st_ino
    both("each --here cksum ::: big && each mv {} o/ ::: big && each --requires 'not home' cp {} o/ ::: *.txt")
    assert measure_caches() - before < 30 * 10**6 and (both.folder / "o/big").stat().st_ino == inode


@long
def test_a_run_can_wait_for_a_file(both):
    process = both.start("each -j1 'touch ~/waiting; until [ -e go ] && grep -q {} go; do sleep 0.05; done' ::: now")
    both("sleep 2; echo later > go; sleep 2; echo now > go")
    both.finish(process)


@long
def test_local_paths_resolve_on_worker(both, desk):
    (data := desk.devices[1].user_home / "data").mkdir()
    (data / "x").write_text("on the node")
    desk.configure(desk.devices[1])
    done = both(f"each --local {data} 'cat {data}/x > {{}}; echo {{}} > {data}/{{}}' ::: a b c; cat a")
    assert done.stdout == "on the node" and "3 on d1" in done.stderr and (data / "b").read_text() == "b\n"
    call = f"meshwit.Executor(local=['{data}']).submit(pathlib.Path('{data}/x').read_text).result()"
    assert both(f'python -c "import meshwit, pathlib; print({call})"').stdout == "on the node\n"
    run = f'Program.Run("cat {data}/x > from{{}}", i, local: ["{data}"])'
    script = f"Job:Main() {{ MapCollection:rows = Grid.ForEach(i in [1, 2]) => {run}; }}"
    write(both, desk, job_wit=script, fit_py=f"print(open('{data}/x').read())")
    assert both("meshwit run job.wit >&2; cat from?").stdout == "on the node" * 2
    assert "on the node" in both(f"meshwit train --local {data} fit.py").stdout
    assert "/nowhere" in both("each --local /nowhere true ::: 1", None).stderr


@long
def test_ranks_see_a_file_once_another_has_closed_it(both, desk):
    script = """
import os, pathlib, socket
rank, address = int(os.environ["RANK"]), (os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"]))
while rank and (partner := socket.socket()).connect_ex(address):
    pass
partner = partner if rank else socket.create_server(address).accept()[0]
best = pathlib.Path.home() / "best"
for turn in range(20):
    if turn % 2 == rank:
        (best.with_suffix(".new") if turn % 3 else best).write_text(str(turn) * 50_000)
        turn % 3 and best.with_suffix(".new").replace(best)
        partner.send(b"w"), partner.recv(1)
    else:
        partner.recv(1)
        assert best.read_text() == str(turn) * 50_000, turn
        partner.send(b"r")
print("rank", rank, "agrees")
"""
    write(both, desk, fit_py=script)
    done = both("meshwit train fit.py; cat ~/best | wc -c")
    assert "1 on d0, 1 on d1" in done.stderr and done.stdout.count("agrees") == 2 and "100000" in done.stdout


@long
def test_explain_lists_reads_writes_and_repeats(away):
    done = away("echo 0 > n; each 'x=$(cat n); sleep 0.5; echo $((x + 1)) > n; echo > {}' ::: a b c d; cat n")
    job = json.loads(away("meshwit explain --json").stdout)["job"]
    number = re.search(r"items? (\d) .* repeated, because \w+ used n,", away(f"meshwit explain {job}").stdout)[1]
    lines = json.loads(away(f"meshwit explain {job[:6]} {number} --json").stdout)["lines"]
    assert done.stdout == "4\n" and {"  read n", "  wrote n", f"  wrote {'abcd'[int(number) - 1]}"} <= set(lines)
    assert "discarded, because it used n, which changed meanwhile" in lines[0] and "counted" in " ".join(lines)


@long
@pytest.mark.main_path
def test_a_device_without_fuse_uses_copies_and_says_why():
    def prepare(desk):
        desk.configure(desk.devices[2], is_bare=False, has_fuse=False)

    with desk_of(3, "--slots", "1", prepare=prepare) as desk, serve_gates(desk.devices) as gates:
        shell, reason = desk.shell("work"), "/dev/fuse is missing or not accessible"
        shell("for n in $(seq 12); do seq 99999 > $n; done")
        done = shell(f"each 'cksum < {{}} > {{}}.sum; {gates.add(shell, 'd1', 'd2')}' ::: *; cat *.sum")
        assert done.stdout == shell("seq 99999 | cksum").stdout * 12
        assert (
            "used a file view: d0, d1" in (explained := shell.explain()) and f"used copies: d2 ({reason})" in explained
        )
        for line in (
            f"each 'sleep 1; tar cf /dev/null {{}} 2> /dev/null; {gates.add(shell)}' ::: $PWD/?",
            f"each --requires file_view {gates.add(shell)} sleep ::: 1 1 1 1 1 1 1 1",
        ):
            assert "on d1" in (summary := shell(line).stderr.splitlines()[-1]) and "on d2" not in summary
        assert f"copies of your folder: d2 ({reason})" in shell("meshwit peers").stderr
        assert "use a file view on d1" in (findings := shell("meshwit doctor", None).stdout) and reason in findings
        advice = desk.devices[2].run("doctor").stdout  # it depends on whether the tests run in a container
        assert any(step in advice for step in ("modprobe fuse", "chmod 666 /dev/fuse", "--device /dev/fuse"))
        assert "requires a file view" in shell("MESHWIT_FILE_VIEW=off each --requires file_view true ::: 1", 255).stderr


@long
@needs_gcc
def test_drivers_programs_and_packages_of_the_worker():
    with desk_of(2, has_peers=False) as desk:
        caller, worker = desk.devices
        shell, own = desk.shell("work"), worker.folder / "own"
        shell("echo 'int version(void) { return V; }' > d.c")
        shell("echo 'int version(void); int main() { return version(); }' > p.c")
        shell("for v in 1 2; do mkdir $v; gcc -shared -fPIC -DV=$v d.c -o $v/libcuda.so.1; done")
        shell("gcc p.c -L1 -l:libcuda.so.1 -o p")
        shutil.copytree(shell.folder / "2", own)
        (own / "theirs").write_text("#!/bin/sh\necho from the worker")
        (own / "theirs").chmod(0o755)
        (own / "their_module.py").write_text("VALUE = 7")
        desk.configure(worker, is_bare=False)
        worker.variables |= {"LD_LIBRARY_PATH": str(own), "PATH": f"{own}:{worker.variables['PATH']}"}
        worker.variables["PYTHONPATH"] = f"{worker.environment['PYTHONPATH']}:{own}"
        caller.up("--open")
        caller.wait_until_up()
        worker.up("--open")
        wait_for(lambda: len(caller.alive()) == len(worker.alive()) == 2, "they meet", caller, worker)
        adopt(caller, worker)
        each = "LD_LIBRARY_PATH=$PWD/1 each --requires"
        assert shell(f"{each} home './p; echo $?' ::: ''; {each} 'not home' './p; echo $?' ::: ''").stdout.split() == [
            "1",
            "2",
        ]
        for command in ("theirs", "'true; theirs | cat'"):
            assert shell(f"each --requires 'not home' -N0 {command} ::: 1").stdout == "from the worker\n"
        call = "meshwit.Executor(requires='not home').submit(lambda: __import__('their_module').VALUE).result()"
        assert shell(f'python -c "import meshwit; print({call})"').stdout == "7\n"


@pytest.mark.parametrize("place", ["--here", "--requires 'not home'"])
def test_access_times_are_the_callers(both, place):
    both("echo 1 | tee unused used; touch -d @1600000000 *used; touch -a -d @1500000000 unused")
    line = "stat -c %X *used; [ -N unused ]; echo $?; find . -type f -atime +30 | sort"
    for step in (":", "cat used"):
        both(step)
        assert both(f"each {place} ::: '{line}'").stdout == both(line).stdout


def test_a_run_sets_an_access_time(both):
    assert both("touch file; each touch -a -d @1234 ::: file; stat -c %X file").stdout == "1234\n"
