"""Commands that depend on more than they name give the result of a shell, on one device and on two."""

import csv
import itertools
import os
import shutil
import signal
import sqlite3
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.accounts import COPIES, NO_RECALL, SECOND_GROUP, with_copies, with_view_and_copies
from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("bash"), reason="needs GNU tools"),
]
long = pytest.mark.long
only_copies = pytest.mark.parametrize("shell", ["alone, copies", "mesh, copies"], indirect=True)
with_and_without_peers = pytest.mark.parametrize("shell", ["alone", "mesh"], indirect=True)
SIX = "for n in 1 2 3 4 5 6; do echo text $n > $n.txt; done"


@pytest.fixture(scope="module")
def hosts():
    require_netlab()
    with separate_hosts() as made:
        yield made


def make_shell(base, device=None, variables=()):
    (base / "project").mkdir()
    (base / "project/sub").mkdir()
    return Shell(base / "project/sub/work", device, variables=variables)


@pytest.fixture
def mesh(hosts, overrides):
    return make_shell(Path(tempfile.mkdtemp(dir=hosts[0])), hosts[1][0], NO_RECALL | overrides)


@pytest.fixture(params=["mesh", "alone, copies", "mesh, copies"])
def shell(request, tmp_path):
    """In a mesh, some runs use the view of the caller's device and some that of the other one."""
    made = request.getfixturevalue("mesh") if "mesh" in request.param else make_shell(tmp_path)
    made.variables |= COPIES if "copies" in request.param else {}
    return made


def script(shell, code, name="s.py"):
    """A program that takes long enough for every slot to get a run."""
    start = "import os, shutil, sys, time\ntime.sleep(0.3)\nname = sys.argv[1]\n"
    (shell.folder / name).write_text(start + code)


@pytest.mark.sample(1)
@pytest.mark.parametrize("archive", ["../../archive", "../archive", "~/archive"])
def test_files_that_are_moved_out_arrive(shell, archive):
    archive = archive if archive != "~/archive" else f"~/{shell.folder.parents[2].name}"
    code = f"os.makedirs(to := os.path.expanduser({archive!r}), exist_ok=True)\nshutil.move(name, to)"
    script(shell, code + "\nopen(name + '.log', 'w')" * archive.startswith("~"))
    home = "" if shell.device else f"export HOME={shell.folder.parents[2]};"
    done = shell(f"{home} {SIX}; each python3 s.py ::: *.txt; cat {archive}/*.txt")
    assert done.stdout.split()[1::2] == list("123456") and not list(shell.folder.glob("*.txt"))


@long
@pytest.mark.parametrize(
    "line",
    [
        "cat {} | mytool | gzip >{}.gz && rm {}",
        "$(echo MYTOOL | tr A-Z a-z) <{} 2>/dev/null | gzip >{}.gz && rm {}",
        'python3 -c "import os; os.system(\\"my\\" + \\"tool 2>&-\\")" <{} | gzip >{}.gz && rm {}',
    ],
)
@with_copies
def test_a_run_that_lacks_a_program_does_not_count(mesh, line):
    mesh(f"{SIX}; mkdir ../bin; printf '#!/bin/sh\\nrev' > ../bin/mytool; chmod +x ../bin/mytool")
    done = mesh(f"PATH=$PWD/../bin:$PATH; each 'sleep 0.5; {line}' ::: *.txt; zcat *.gz")
    assert done.stdout.split()[::2] == list("123456") and "d1 is left out: a run lacked" in done.stderr


@long
@pytest.mark.parametrize(
    "code",
    [
        "os.makedirs(to, exist_ok=True); shutil.copy(name, to)",
        "print('mountain Namespace()', file=sys.stderr); os.makedirs(to, exist_ok=True); shutil.copy(name, to)",
        "os.system(f'mkdir -p {to}; cp {name} {to}; echo done')",
        "os.system(f'exec 2>&-; mkdir -p {to} && cp {name} {to}') and sys.exit(3)",
    ],
)
@with_view_and_copies
def test_results_outside_the_copy_arrive_here(mesh, code):
    script(mesh, f"to = os.path.expanduser('~/{mesh.folder.parents[2].name}')\n{code}")
    assert mesh(f"{SIX}; each python3 s.py ::: *.txt >&2; ls ~/{mesh.folder.parents[2].name} | wc -l").stdout == "6\n"


@long
@pytest.mark.parametrize("line", ["touch $(printenv HOME)/.cache/{} $(mktemp)", "unshare -rm mount -t tmpfs {} ."])
@with_copies
def test_caches_and_containers_work_on_other_devices(mesh, line):
    done = mesh(f"mkdir -p ~/.cache; seq 8 | each 'sleep 0.5; {line}'")
    assert " on d1" in done.stderr and not mesh.count_repeats()


@long
@pytest.mark.parametrize("setup", ["export PYTHONPATH=$PWD/../src", "export PYTHONHOME= PYTHONPATH=../src"])
@with_copies
def test_a_failing_device_does_not_drain_the_queue(mesh, setup):
    """Python that another program starts is each device's own, so d1 lacks the module."""
    mesh("mkdir ../src; echo 'import time; time.sleep(0.2)' > ../src/mylib.py; echo 'import mylib' > s.py")
    done = mesh(f"{setup}; seq 30 | each -q bash -c 'python3 s.py'")
    assert (
        "d1 is left out: a run failed on d1 (exit code 1: ModuleNotFoundError" in done.stderr
        and "30 on d0" in done.stderr
    )
    assert 0 < mesh.count_repeats() <= 15
    wait_for(lambda: [mesh.device.get("jobs")[0][key] for key in ("done", "total")] == [30, 30], "runs count once")


@long
@with_copies
def test_locally_reproduced_failure_is_final(mesh):
    done = mesh("seq 30 | each 'sleep 0.3; echo {} >> log; false'", 30)
    assert " on d1" in done.stderr and sorted(map(int, mesh.files()["log"].split())) == list(range(1, 31))


@long
@pytest.mark.parametrize(
    "line",
    [
        '[ -e "${n%.xmp}.raw" ] || rm $n',
        "grep -rlx 4242 | sort",
        "tar cf $n.tar $(echo SET | tr A-Z a-z) && tar xOf $n.tar | cksum && rm $n.tar",
        "du -sb --exclude=. $(echo SET/BIG | tr A-Z a-z)",
        "cat $(echo .SETTINGS | tr A-Z a-z) 2>/dev/null; true",
        "d=$(dirname $(printenv PWD)); cat $d/.style 2>/dev/null; true",
        "cat $(echo MANY | tr A-Z a-z)/*.txt | wc -l",
        "readlink -f $n",
        "cd $(echo SET | tr A-Z a-z) && git log --format=%s -- big",
    ],
)
def test_a_run_sees_all_files(shell, line):
    setup = """
        mkdir set many; (seq 400000; echo 4242) | tee 1.raw 3.raw set/big > 5.raw; touch {1..6}.xmp
        echo own > .settings; echo parent > ../.style; for n in {1..1500}; do echo x > many/$n.txt; done
        git init -q ..; git add set; git -c user.name=n -c user.email=n commit -qm first
    """
    shell(setup)
    expected, files = shell(f"for n in *.xmp; do ({line}); done").stdout, shell.files()
    done = shell(f"touch {{1..6}}.xmp; each -k 'sleep 0.3; n={{}}; {line}' ::: *.xmp")
    assert (done.stdout, shell.files()) == (expected, files)


@long
def test_a_large_output_of_an_earlier_job_is_replaced(shell):
    script(shell, "open('out-' + name[0], 'w').write(open(name).read() * 6_000_000)")
    shell(f"{SIX}; each python3 s.py ::: *.txt; echo edit 2 > 2.txt; each python3 s.py ::: *.txt")
    assert shell("uniq out-2; ls out* | wc -l").stdout == "edit 2\n6\n"


@long
def test_equal_files_do_not_all_delete_themselves(shell):
    script(
        shell,
        "time.sleep(int(name[0]) / 5)\nothers = set(os.listdir('.')) - {name}\n"
        "if any(open(other).read() == open(name).read() for other in others): os.remove(name)",
    )
    shell("echo same | tee 1.txt 2.txt 3.txt; each python3 s.py ::: *.txt")
    assert len(list(shell.folder.glob("*.txt"))) == 1


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("code", "lines"),
    [
        ("print(name, file=open('shared', 'a'))", list("123456")),
        ("os.system('echo done | tee -a sha' + 'red')", ["done"] * 6),
        ("os.system(f'[ -s shared ] || echo head >> shared; echo {name} >> shared')", [*"123456", "head"]),
        (
            "n = int(open('counter').read())\n"
            "print(n + 1, file=open('counter', 'w'))\nprint(n, file=open('shared', 'w'))",
            ["5"],
        ),
        ("print('base\\nnew', file=open('list', 'w')); shutil.copy('list', 'shared')", ["base", "new"]),
    ],
)
def test_runs_share_a_file(shell, code, lines):
    script(shell, code)
    shell("echo 0 > counter; echo base > list; seq 6 | each python3 s.py")
    files = shell.files()
    assert sorted(files["shared"].decode().split()) == lines and files["list"].count(b"new") <= 1
    assert not [name for name in files if "conflict" in name]


@long
@pytest.mark.parametrize("old", ["old\n", "name,value\n"])
def test_overwrites_with_a_common_start_are_not_spliced(shell, old):
    versions = {f"name,value\n{name},{name * 3}\n".encode() for name in "123"}
    (shell.folder / "out.csv").write_text(old)
    script(shell, "time.sleep(int(name) / 3); open('out.csv', 'w').write(f'name,value\\n{name},{name * 3}\\n')")
    shell("each python3 s.py ::: 1 2 3")
    assert {data for name, data in shell.files().items() if name.startswith("out")} == versions


@long
@pytest.mark.parametrize("log", [".done", "done"])
def test_a_log_that_runs_read_is_complete(shell, log):
    script(shell, f"sys.exit(name in open({log!r}).read().split())")
    done = shell(
        f"seq 400000 > {log}; each 'python3 s.py {{}} && echo {{}} | tee /dev/stderr >> {log}; true' ::: $(seq 8)"
    )
    assert shell(f"wc -l < {log}").stdout == "400000\n", done.stderr


@long
@pytest.mark.parametrize("action", ["os.link(big, '../archive/big')", "os.rename(big, '../archive/big')"])
def test_a_file_that_leaves_the_copy_has_its_content(tmp_path, action):
    (temporary := tmp_path / "tmp").mkdir()  # links and renames need the copy on the same mount
    shell = make_shell(tmp_path, variables=COPIES | {"MESHWIT_SCRATCH": str(temporary)})
    script(shell, f"big = 'b' + 'ig'\nif not os.path.exists('../archive/big'): {action}\ntime.sleep(600)")
    process = shell.start("mkdir ../archive; seq 6000000 | tee ../expected > big; exec each python3 s.py ::: 1")
    archived = shell.folder.parent / "archive/big"
    wait_for(lambda: archived.exists() and archived.stat().st_blocks * 512 >= archived.stat().st_size, "it is filled")
    process.send_signal(signal.SIGINT)
    shell.finish(process, 130)
    shell("cmp ../expected ../archive/big && cmp ../expected big")


@long
def test_a_run_that_timed_out_is_not_repeated_in_place(shell):
    done = shell("echo whole > a; each --timeout 1 'mkfifo b; echo half > {}; sleep 9' ::: a", 1)
    assert shell.files() == {"a": b"whole\n"} and "timed out" in done.stderr


@long
def test_folders_get_their_mode_and_time(shell):
    shell("mkdir d1 d2 d3 e1 e2 e3; each 'sleep 0.3; chmod a-w d{}; touch -d @1000000000 e{}' ::: 1 2 3")
    assert shell("stat -c %a d?; stat -c %Y e?").stdout.split() == ["555"] * 3 + ["1000000000"] * 3


@long
def test_a_header_is_written_once(shell):
    shell("each 'sleep 0.{}; [ -s r.csv ] || echo head >>r.csv; echo {} >>r.csv' ::: 1 3 5 7")
    assert sorted(shell.files()["r.csv"].split()) == [b"1", b"3", b"5", b"7", b"head"]


@long
def test_runs_share_a_database(shell):
    insert = "create table if not exists t (n); insert into t values ({name})"
    script(shell, f"import sqlite3\nsqlite3.connect('r' + '.db').executescript(f{insert!r})")
    shell("seq 6 | each python3 s.py")
    with closing(sqlite3.connect(shell.folder / "r.db")) as database:
        assert sorted(n for (n,) in database.execute("select n from t")) == [1, 2, 3, 4, 5, 6]


@long
@pytest.mark.parametrize("ending", ["", "; rm in.dat"])
def test_a_scratch_name_works_in_parallel(shell, ending):
    """Each run records when it starts and ends."""
    shell(f"{SIX}; echo 'date +%s.%N; sleep 1; rev in.dat > out.dat; date +%s.%N' > solve; chmod +x solve")
    done = shell(f"each 'cp {{}} in.dat; ./solve; mv out.dat {{.}}.out{ending}' ::: *.txt")
    assert shell("cat *.out").stdout.split()[::2] == list("123456")
    times = list(map(float, done.stdout.split()))
    spans = sorted(zip(times[::2], times[1::2], strict=True))
    assert sum(later[0] < earlier[1] for earlier, later in itertools.pairwise(spans)) >= 2
    assert "attempts" not in shell.explain()  # one repeat shows that the runs overwrite the file


@long
def test_moves_links_and_attributes_match_shell(shell):
    group = SECOND_GROUP if os.geteuid() == 0 else [os.getegid(), *os.getgroups()][-1]
    shell(f"{SIX}; mkdir o; truncate -s 40M 1.txt")
    if os.geteuid() == 0:
        for name in ("1.txt", "2.txt"):
            os.chown(shell.folder / name, 12, 34)
    os.setxattr(shell.folder / "2.txt", "user.tag", b"kept")
    before = [(shell.folder / f"{n}.txt").stat() for n in (1, 2)]
    shell("each mv {} o/ ::: 1.txt 2.txt; each ln {} o/ ::: 3.txt")
    shell(f"each chgrp {group} ::: 4.txt; each chmod 600 ::: 5.txt")
    after = [(shell.folder / f"o/{n}.txt").stat() for n in (1, 2)]
    assert [(s.st_ino, s.st_uid, s.st_blocks) for s in after] == [(s.st_ino, s.st_uid, s.st_blocks) for s in before]
    assert os.getxattr(shell.folder / "o/2.txt", "user.tag") == b"kept"
    assert shell("stat -c %h 3.txt; stat -c %g 4.txt; stat -c %a 5.txt").stdout.split() == ["2", str(group), "600"]


@long
def test_outputs_keep_the_order_of_their_times(shell):
    rules = "app: z.o\\n\\tsleep 0.05; cp z.o app\\nz.o: z.c\\n\\tcp z.c z.o\\n"
    shell(f"for d in a b c d; do mkdir $d; touch $d/z.c; printf '{rules}' > $d/Makefile; done")
    shell("each make -C ::: a b c d; for d in a b c d; do make -qC $d || exit; done")


@long
def test_a_retry_continues_from_its_checkpoint(shell):
    line = "'n=$(cat {}.ckpt 2>/dev/null); echo x$n > {}.ckpt; [ $n. = xx. ] || sleep 60'"
    shell(f"each --timeout 1.5 --retries 3 {line} ::: a b c")
    assert shell.files() == dict.fromkeys(["a.ckpt", "b.ckpt", "c.ckpt"], b"xxx\n")


@long
@only_copies
def test_interrupted_runs_keep_their_new_files(shell, tmp_path):
    count, away = 2, "--requires 'not home'" if shell.device else ""
    script(
        shell,
        f"open(f'.state/{{name}}', 'w').write('x'); os.remove(name); os.mkdir('{tmp_path}/' + name); time.sleep(600)",
    )
    process = shell.start(
        f"mkdir .state; touch $(seq {count}); exec each {away} --with .state python3 s.py ::: $(seq {count})"
    )
    wait_for(lambda: len(list(tmp_path.glob("[0-9]"))) == count, "all have begun")
    process.send_signal(signal.SIGINT)
    assert "possibly incomplete: .state/" in shell.finish(process, 130).stderr
    assert set(shell.files()) == {"s.py", ".state", *(f"{at}{n + 1}" for n in range(count) for at in ("", ".state/"))}


@long
@only_copies
def test_no_repeat_fails_the_run_instead(shell, tmp_path):
    script(shell, f"print(name, file=open({str(tmp_path / 'sent')!r}, 'a')); shutil.move(name, '../' + name)")
    done = shell(f"{SIX}; each --no-repeat python3 s.py ::: *.txt", 6)
    assert "each --in-place" in done.stderr and len((tmp_path / "sent").read_text().split()) == 6
    assert len(list(shell.folder.glob("*.txt"))) == 6


@long
def test_a_folder_that_is_too_large_to_copy_is_used_in_place(tmp_path):
    shell = make_shell(tmp_path, variables=COPIES)
    done = shell(
        "seq -f %g.in 21000 | xargs touch; each -j2 'echo {} > scratch; sleep 0.2; cat scratch; ls | wc -l' ::: 1 2 3"
    )
    assert sorted(done.stdout.split()) == ["1", "2", "21001", "21001", "21001", "3"]
    assert "take turns, because they write scratch" in done.stderr


@long
@pytest.mark.parametrize("grid", ["h=1,2 l=10,20,30", "h=0,2,1 l=20,10", "h=2 l=-5,20"])
def test_a_changed_study_resumes_by_its_values(tmp_path, grid):
    shell = make_shell(tmp_path)
    shell(f"each --grid h=1,2 l=10,20 'echo {{h}},{{l}} >> log'; each --resume --grid {grid} 'echo {{h}},{{l}} >> log'")
    heights, loads = (part[2:].split(",") for part in grid.split())
    expected = sorted({f"{h},{n}" for h in heights for n in loads} | {"1,10", "1,20", "2,10", "2,20"})
    rows = list(csv.DictReader(shell.files()["results.csv"].decode().splitlines()))
    assert sorted(f"{row['h']},{row['l']}" for row in rows) == expected == sorted(shell.files()["log"].decode().split())


@long
@pytest.mark.parametrize(
    ("line", "check"),
    [
        ("cat {} | mytool > {}.out", "cat *.out | wc -w | grep -x 12"),
        ("./next.py {}", "grep -x 6 counter"),
        ("./move.py {}", "ls ../archive | wc -l | grep -x 6"),
        ("cat $(echo .ENV | tr A-Z a-z) > {}.out || true", "cat *.out | wc -l | grep -x 6"),
    ],
)
@pytest.mark.parametrize(
    "loop", ['Grid.ForEach(f in Files.Glob("*.txt")) => RUN;', 'Parallel.ForEach(f in Files.Glob("*.txt")) { RUN; }']
)
def test_scripts_follow_the_same_rules(shell, line, check, loop):
    script(shell, "n = int(open('counter').read()); time.sleep(0.1); open('counter', 'w').write(str(n + 1))", "next.py")
    script(shell, "os.makedirs('../archive', exist_ok=True); shutil.move(name, '../archive')", "move.py")
    call = f'Program.Run("sleep 0.3; {line.replace("./", "python3 ")}", f)'
    (shell.folder / "a.wit").write_text(f"Job:Main() {{ {loop.replace('RUN', call)} }}")
    shell(f"{SIX}; echo 0 | tee counter .env; mkdir ../bin; cp /bin/cat ../bin/mytool")
    shell(f"PATH=$PWD/../bin:$PATH; meshwit run a.wit && {check}")


@long
@pytest.mark.parametrize(
    "line",
    [
        "cd $n && ls -t | tail -n +2 | xargs rm -r",
        "find $n -type d -mtime +30 | sort",
        "cp -a $n $n.copy; mv $n $n.moved",
        "mkdir $n/z; sleep 0.1; mkdir $n/a",
    ],
)
def test_folders_have_their_times(shell, line):
    setup = "rm -rf *; for n in a b c d; do for s in 500 1000 2000; do mkdir -p $n/$s; touch $n/$s/w; done"
    setup += (
        "; for s in 500 1000 2000; do touch -d @1${s: -4:1}00${s:0:1}0000 $n/$s; done; touch -d @1500000000 $n; done"
    )
    report = "for d in */; do ls -t $d; done; find . -type d -mtime +30 -printf '%p %Ts\\n' | sort"
    expected = shell(f"{setup}; for n in *; do ({line}); done; {report}").stdout
    assert shell(f"{setup}; each -k 'sleep 0.3; n={{}}; {line}' ::: *; {report}").stdout == expected


@long
@with_view_and_copies
def test_functions_see_folder_times_and_write_caller_paths(mesh):
    (mesh.folder / "p.py").write_text(
        "import glob, os, time, meshwit\n"
        "def newest(x): time.sleep(0.3); return max(glob.glob(f'{x}/*'), key=os.path.getmtime)\n"
        "def note(x): time.sleep(0.3); print(os.path.abspath(x), file=open(f'{x}.list', 'w'))\n"
        "print(*meshwit.Executor().options(requires='not home').map(newest, 'abcd'))\n"
        "list(meshwit.map(note, 'abcdefgh'))"
    )
    done = mesh(
        "mkdir -p {a..d}/{1,2,3}; touch -d @1000000000 */[13]; touch -d @1100000000 */2; python p.py; cat *.list"
    )
    assert done.stdout.split() == [*(f"{x}/2" for x in "abcd"), *(f"{mesh.folder}/{x}" for x in "abcdefgh")]


@long
@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("::: a b", "::: c d e", "a b c d e"),
        ("::: b c", "::: a b c", "a b c"),
        ('::: a "it\'s" a', '::: a a "it\'s" a', "a a a it's"),
    ],
)
def test_resume_recognises_runs_by_their_commands(tmp_path, first, second, expected):
    shell, line = make_shell(tmp_path), "each --joblog done --resume 'echo {} >> log'"
    assert shell(f"{line} {first}; {line} {second}; sort log").stdout.split() == expected.split()


@long
def test_resume_after_a_correction_goes_by_number(tmp_path):
    shell = make_shell(tmp_path)
    shell("each --joblog done 'test {} = a' ::: a b", 1)
    assert shell("each --joblog done --resume-failed echo ::: a b").stdout == "b\n"


@long
@pytest.mark.parametrize("option", ["", "--no-repeat"])
@with_view_and_copies
def test_git_works_in_its_repository(tmp_path, option, overrides):
    shell = make_shell(tmp_path, variables=overrides)
    shell("git init -q; git -c user.name=n -c user.email=n commit -q --allow-empty -m first")
    done = shell(f"each {option} 'git log --format=%s # {{}}' ::: 1 2 3 4 5 6")
    assert done.stdout == "first\n" * 6 and "in place" not in done.stderr + shell.explain()


@long
def test_a_process_that_outlives_its_shell_finishes_its_work(shell):
    script(shell, "data = sys.stdin.read()\nwhile time.process_time() < 4: pass\nopen(name, 'w').write(data)")
    assert shell("seq 3 > a; each 'cat {} > >(python3 s.py {}.new) && rm {}' ::: a; cat a*").stdout == "1\n2\n3\n"


@long
@pytest.mark.parametrize(
    "command", ["cat {} > >((sleep 60; gzip) > {}.gz);", "(sleep 60; gzip) < {} > {}.gz & sleep 1;"]
)
def test_an_input_stays_if_its_reader_is_killed(shell, command):
    assert "had to be killed" in shell(f"echo 1 > a; each '{command} rm {{}}' ::: a", 1).stderr
    assert shell.files() == {"a": b"1\n"}


@long
@with_and_without_peers
@pytest.mark.parametrize("view", ["on", "off"])
@pytest.mark.parametrize("rest", ["(sleep 60; echo b) >> {} &", "(sleep 60; echo b >> {}) &", "(sleep 60; echo b) &"])
def test_a_run_fails_if_its_background_work_is_cut_short(shell, view, rest):
    assert (
        "it left sleep running"
        in shell(f"MESHWIT_FILE_VIEW={view} meshwit each 'echo a > {{}}; {rest}' ::: x", 1).stderr
    )
    assert shell.files() == {"x": b"a\n"}


@long
@with_and_without_peers
@pytest.mark.parametrize("view", ["on", "off"])
def test_a_run_may_leave_its_server_running(shell, view):
    server = "python3 -u -m http.server -b 127.0.0.1 0 > {} & until test -s {}; do sleep 0.1; done"
    assert "were killed" in shell(f"MESHWIT_FILE_VIEW={view} meshwit each '{server}' ::: log").stderr
    assert shell.files()["log"].startswith(b"Serving")
    followed = "(python3 -m http.server -b 127.0.0.1 0; touch {}) &"
    assert "had to be killed" in shell(f"MESHWIT_FILE_VIEW={view} meshwit each '{followed}' ::: late", 1).stderr
