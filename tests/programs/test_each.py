"""Studies, real programs and failures, through the command line, scripts and Python."""

import contextlib
import csv
import json
import shutil
import signal

import psutil
import pytest

from meshwit.bench.cores import usable_cores
from meshwit.client.each.expansion.study_inputs import table_source
from meshwit.programs.studies import grid_values
from tests.accounts import COPIES, with_copies, with_view_and_copies
from tests.gates import serve_gates
from tests.mesh.devices import ROOT, wait_for
from tests.netlab import command, require_netlab
from tests.programs.hosts import Shell, own_devices, permanent_folder

pytestmark = pytest.mark.processes

long = pytest.mark.long


def needs(program):
    return pytest.mark.skipif(not shutil.which(program), reason=f"needs {program}")


def rows(shell):
    return list(csv.DictReader(shell.files()["results.csv"].decode("utf-8-sig").splitlines()))


def sleeping(seconds):
    return [each for each in psutil.process_iter(["cmdline"]) if each.info["cmdline"] == ["sleep", seconds]]


def test_ranges_are_exact():
    assert grid_values("0:0.3:0.1,a,20:10:-10") == ["0", "0.1", "0.2", "0.3", "a", "20", "10"]
    for wrong in ("1:0", "0:1:0", "0:1e99"):
        with pytest.raises(ValueError, match="must have"):
            grid_values(wrong)


@pytest.mark.parametrize(
    "data",
    [b"id,x,n\n007,1.50,a b\n008,2.25,c\n", "Runs\r\n\r\nid;x;n\r\n007;1,50;a b\r\n;;\r\n008;2,25;c".encode("utf-16")],
)
def test_a_table_gives_its_cells_as_typed(tmp_path, data):
    (tmp_path / "t.csv").write_bytes(data)
    assert table_source(tmp_path / "t.csv", print)[:2] == (
        [["007", "1.50", "a b"], ["008", "2.25", "c"]],
        ["id", "x", "n"],
    )


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--sshlogin a echo ::: 1", "--sshlogin is not supported"),
        ("echo '{= ( =}' ::: 1", "syntax error"),
        ("echo :::: gone", "gone: No such file"),
        ("--with gone echo ::: 1", "no file or folder gone"),
        ("--resume echo ::: 1", "--joblog"),
        ("--requires 'a >' echo ::: 1", "a >"),
    ],
)
def test_wrong_usage_is_named(alone, line, message):
    assert message in alone(f"each {line}", 255).stderr


@long
@with_view_and_copies
@pytest.mark.main_path
def test_a_study_resumes_from_its_table(elsewhere):
    line = "--grid a=1,2 b=0:1 --collect 'sum== (.+)' 'echo = $(({a} + {b})); echo {#} >> log; test -e ok -o {a} = 1'"
    elsewhere(f"each {line}", 2)
    elsewhere(f"touch ok; each --resume-failed {line}")
    assert [(each["sum"], each["exit_code"], each["device"]) for each in rows(elsewhere)] == [
        (n, "0", "d1") for n in "1223"
    ]
    assert elsewhere("sort log | xargs").stdout == "1 2 3 3 4 4\n"


@long
@needs("ccx")
def test_calculix_agrees_with_beam_theory(elsewhere):
    shutil.copytree(ROOT / "examples" / "beam", elsewhere.folder, dirs_exist_ok=True)
    done = elsewhere("each --grid height=20,40 load=100,200 --collect 'mm=deflection (.+)' ./solve.sh {height} {load}")
    expected = [4 * load * 1000**3 / (210_000 * 20 * height**3) for height in (20, 40) for load in (100, 200)]
    assert [float(each["mm"]) for each in rows(elsewhere)] == pytest.approx(expected, rel=0.03)
    assert "beam-40-200.frd" in elsewhere.files() and "conflict" not in done.stderr


@long
@needs("ffmpeg")
def test_ffmpeg_converts_clips(elsewhere):
    elsewhere(
        "ffmpeg -f lavfi -i testsrc=d=0.4 -c:v rawvideo a.mov; cp a.mov 'b $c.mov'; ffmpeg -i a.mov -crf 28 ref.mp4"
    )
    elsewhere("meshwit each --requires 'ffmpeg>=4 and not home' ffmpeg -i {} -crf 28 {.}.mp4 ::: *.mov")
    files = elsewhere.files()
    assert files["a.mp4"] == files["b $c.mp4"] == files["ref.mp4"]
    assert "ffmpeg" in elsewhere("meshwit each --requires 'ffmpeg>=999' true ::: 1", 255).stderr


@long
@with_view_and_copies
@pytest.mark.main_path
def test_scripts_and_python_run_programs_elsewhere(elsewhere):
    (elsewhere.folder / "a.wit").write_text("""
        Job:Main() {
            Program.Run("seq 400000 > big");
            MapCollection:rows = Grid.ForEach(n in [1, 2], ProcessingOptions(Requires: "not home"))
                => Program.Run("tail -n {n} big | tee {n}.out", Map(n: n), collect: Map(last: "[0-9]+"));
            Table.Write("results.csv", rows);
        }""")
    assert "WIT" not in elsewhere("meshwit run a.wit").stderr
    assert [(each["n"], each["last"], each["device"]) for each in rows(elsewhere)] == [
        (n, "400000", "d1") for n in "12"
    ]
    call = "meshwit.each(['cat', '{}'], ['2.out', 'gone'], requires='not home')"
    found = json.loads(elsewhere(f'python -c "import json, meshwit; print(json.dumps({call}))"').stdout)
    assert [(each["stdout"], each["exit_code"], each["device"]) for each in found] == [
        ("399999\n400000\n", 0, "d1"),
        ("", 1, "d1"),
    ]


@long
@pytest.mark.parametrize("caller_has_view", [False, True])
def test_a_worker_without_a_view_gets_paths_outside_the_folder(caller_has_view):
    def prepare(made):
        for device in made[caller_has_view:]:
            device.variables |= COPIES

    require_netlab()
    with permanent_folder() as base, own_devices(2, base, prepare=prepare) as (caller, _):
        shell, top = Shell(base / "work/project", caller, "meshwit each --requires 'not home'"), base / "work"
        shell("mkdir ../in ../out; echo a > ../in/a; echo b > ../in/b; echo earlier > ../out/a")
        done = shell(f"each -k --title up 'tr a-z A-Z < {{}} > ../out/{{/}}; wc -l {{}}' ::: {top}/in/*")
        assert done.stdout == f"1 {top}/in/a\n1 {top}/in/b\n" and "2 on d1" in done.stderr
        assert shell("cat ../out/*").stdout == "A\nB\n"
        assert shell("meshwit undo up >&2; cat ../out/*").stdout == "earlier\n"


@long
@with_copies
def test_local_only_dependencies_run_locally(elsewhere, pair):
    done = elsewhere("cp /bin/echo ../say; meshwit each ../say ::: x")
    assert done.stdout == "x\n" and "run 1 uses ../say, a program outside the folder" in elsewhere.explain()
    elsewhere("mkdir ../bin; cp /bin/sleep ../bin/nap")
    with serve_gates(pair) as gates:
        gate = gates.add(elsewhere)
        process = elsewhere.start(f"PATH=$PWD/../bin:$PATH meshwit each 'nap {{}}; {gate}' ::: 0 0 0 0 0")
        assert "nap" in next(line for line in process.stderr if "d1 is left out" in line)
        gates.open(gate)
        assert "5 on d0" in elsewhere.finish(process).stderr


@long
@with_view_and_copies
def test_a_detached_job_is_listed_and_logged(elsewhere, pair):
    job = elsewhere("each --detach 'echo said {}; touch {}; exit {}' ::: 0 3").stdout.strip()
    wait_for(lambda: pair[0].job(job).get("state") == "completed", "the job ends", *pair)
    assert [pair[0].job(job)[key] for key in ("done", "total", "failed")] == [2, 2, 1]
    log = pair[0].run_ok("logs", job)
    assert "said 3" in log and "run 2: exit code 3" in log and set(elsewhere.files()) == {"0", "3"}


@long
@with_view_and_copies
def test_ctrl_c_kills_runs_and_keeps_their_new_files(elsewhere):
    process = elsewhere.start("exec each 'touch {}; sleep {}' ::: 0 601")
    wait_for(lambda: elsewhere.files().keys() == {"0"} and sleeping("601"), "one has ended, and one runs")
    process.send_signal(signal.SIGINT)
    assert "interrupted" in elsewhere.finish(process, 130).stderr and set(elsewhere.files()) == {"0", "601"}
    wait_for(lambda: not sleeping("601"), "the program is killed")


@long
@with_view_and_copies
def test_programs_that_fork_hang_or_want_a_terminal(elsewhere):
    lines = "'sleep 602 & touch a' 'trap \"\" TERM; setsid sleep 602 & touch b; sleep 602' 'read x < /dev/tty'"
    errors = elsewhere(f"each --timeout 2 ::: {lines}", 3).stderr
    assert "left running were killed" in errors and "timed out after 2 s" in errors and "/dev/tty" in errors
    assert set(elsewhere.files()) == {"a", "b"}
    wait_for(lambda: not sleeping("602"), "all are killed")


@long
def test_a_gigabyte_of_output_needs_little_memory(elsewhere):
    assert elsewhere("ulimit -d 600000; each 'yes | head -c' ::: 1000000000 | wc -c").stdout == "1000000000\n"


@long
@with_view_and_copies
def test_a_full_disk_at_home_changes_nothing(tmp_path, overrides):
    with contextlib.ExitStack() as stack:

        def mount_small_disk(_):
            """A peer sees only the mounts that were there when it started."""
            command("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(tmp_path / "work"))
            stack.callback(command, "umount", "--lazy", str(tmp_path / "work"))

        home, _ = stack.enter_context(own_devices(2, tmp_path, prepare=mount_small_disk))
        shell = Shell(tmp_path / "work", home, "meshwit each --requires 'not home'", overrides)
        done = shell("echo old | tee a b; each 'echo new > a; rm b; seq {} > c' ::: 400000", 1)
        assert "No space left" in done.stderr and shell.files() == {"a": b"old\n", "b": b"old\n"}


@long
def test_killed_peers_lose_and_repeat_nothing(tmp_path):
    require_netlab()
    with own_devices(2, tmp_path, "--slots", "2") as made, serve_gates(made) as gates:
        shell = Shell(tmp_path / "work", made[0])
        line = f"seq 40 | each --joblog j --resume 'echo {{}} >> log; {gates.add(shell)} sleep 0.3'"
        process, log = shell.start(line), shell.folder / "j"
        wait_for(lambda: log.exists() and "d1" in log.read_text(), "the other device works")
        made[1].kill()
        shell.finish(process)
        process = shell.start(line := line.replace("40", "70"))
        wait_for(lambda: log.read_text().count("\n") > 42, "the second job runs")
        made[0].kill()
        assert "peer" in shell.finish(process, 255).stderr
        shell(line.replace("each", "each --here"))
        shell("sort -n log | diff - <(seq 70)")


@long
def test_runs_that_use_meshwit_do_not_wait_for_their_own_slots(elsewhere):
    (elsewhere.folder / "p.py").write_text("import meshwit\nprint(*meshwit.map(abs, [-1]))")
    assert elsewhere("meshwit each --cores 2 python p.py ::: a b").stdout == "1\n1\n"


def test_a_job_without_a_peer_or_requirements_loads_no_leader(alone):
    line = "python -X importtime -m meshwit each {} 'echo $OMP_NUM_THREADS' ::: a"
    plain, required = (
        alone("unset ${!OMP_@} ${!OPENBLAS_@} ${!MKL_@}; " + line.format(options))
        for options in ("", "--requires home")
    )
    assert plain.stdout == required.stdout == "1 a\n"
    assert "meshwit.peer.leader" in required.stderr
    assert "meshwit.peer.leader" not in plain.stderr


@pytest.mark.skipif(usable_cores() < 2, reason="needs two slots")
def test_without_a_peer_the_first_runs_work_side_by_side(alone):
    command = "touch {}; until [ -e 1 -a -e 2 ]; do sleep 0.05; done"
    alone(f"each --in-place --timeout 60 '{command}' ::: 1 2 3 4")
