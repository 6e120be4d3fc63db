"""A command that connects to another program runs once. GNU parallel gives the expected values."""

import re

import pytest

from tests.once.counting_server import serve_counts
from tests.once.jobs import each_once, fill_folder, read_results
from tests.programs.hosts import Shell

pytestmark = pytest.mark.long
CURL = "curl -sS -d {} $URL"
NEXT = "n=$(curl -sS $URL/counter); sleep 0.2; curl -sS -d $((n + 1)) $URL/counter\n"


@pytest.mark.main_path
@pytest.mark.parametrize(
    "command",
    [
        f"grep -qx {{}} sent.txt || {{ {CURL}; sleep 1; echo {{}} >> sent.txt; }}",
        f"grep -qx {{}} log.txt || {{ sleep 0.5; {CURL}; echo {{}} | tee -a log.txt; }}",
        f"ls done | grep -qx {{}} || {{ {CURL}; sleep 0.5; mkdir -p done; touch done/{{}}; echo {{}} >> log.txt; }}",
    ],
    ids=["new list", "old list", "folder"],
)
def test_a_guard_against_duplicates_causes_none(shell, server, command):
    shell(f"each '{command}' ::: $(seq 8)")
    assert server.posts == each_once(8)
    assert shell("cat sent.txt log.txt | sort; true").stdout.split() == list(each_once(8))


@pytest.mark.parametrize(
    "ending",
    ["echo bad {} | tr 1-8 a-h >&2; exit 1", "echo Operation not permitted >&2; exit 1", "kill -SEGV $$"],
)
def test_a_failure_after_a_connection_counts(shell, server, ending):
    shell(f"each --requires 'not home' '{CURL}; sleep 0.3; {ending}' ::: $(seq 4)", 4)
    shell(f"each '{CURL}; sleep 0.3; {ending}' ::: $(seq 5 12)", 8)
    assert server.posts == each_once(12)


@pytest.mark.parametrize("sent", ["log.txt", "new.txt", "count.txt"])
def test_an_interrupted_job_keeps_the_list_of_what_it_has_sent(shell, server, sent):
    command = f"grep -qx {{}} {sent} || {{ curl -sS -d {{}} $URL/meet/4; echo {{}} >> {sent}; sleep 3; exit 1; }}"
    shell(f"each --halt now,fail=1 '{command.replace('sleep 3', 'sleep $(({} == 1 ? 3 : 90))')}' ::: 1 2 3 4", 1)
    assert [word for word in read_results(shell)[sent] if word != b"0"] == [b"1", b"2", b"3", b"4"]
    shell(f"each '{command}' ::: 1 2 3 4")
    assert server.posts == each_once(4)


def test_an_interrupted_download_is_no_append(shell):
    command = "{ curl -sS -d {} $URL/meet/4; echo more than before; sleep $(({} == 1 ? 3 : 90)); exit 1; } > out{}"
    shell(f"for n in 1 2 3 4; do echo old > out$n; done; each --halt now,fail=1 '{command}' ::: 1 2 3 4", 1)
    assert shell("cat out2 out3 out4").stdout == "old\n" * 3


def test_retries_are_a_request(shell, server):
    shell(f"each --retries 2 '{CURL}; exit 1' ::: 1 2", 2)
    assert server.posts == {"1": 2, "2": 2}


@pytest.mark.parametrize("before", ["cat ~/.netrc > /dev/null", "cat ../beside.txt", "ln count.txt link{}"])
def test_an_attempt_that_is_lost_does_not_connect(shell, server, before):
    (shell.folder / "run.sh").write_text(f"{before.replace('{}', '$1')}; {CURL.replace('{}', '$1')}; sleep 0.2\n")
    shell("echo text > ../beside.txt; each sh run.sh ::: $(seq 8)")
    assert server.posts == each_once(8)


def test_a_run_that_needs_a_private_file_afterwards_fails_and_names_it(make_shell, server):
    shell = make_shell()
    done = shell("each python steps.py post,write,stall,read_credentials ::: $(seq 24)", None)
    assert server.posts == each_once(24)
    assert 0 < done.returncode < 8 and ".netrc" in done.stderr and "had connected" in done.stderr
    assert len(list((shell.folder / "out").iterdir())) == 24
    assert re.search("failed after connecting, because .*netrc", shell.explain())


@pytest.mark.parametrize("tool", ["perl upload.pl", "sh upload.sh"])
def test_absolute_paths_cause_no_second_run(make_shell, server, tool):
    shell = make_shell("copies")
    (shell.folder / "upload.pl").write_text('system "curl", "-sS", "-d", "\\@$ARGV[0]", $ENV{URL}; print "$ARGV[0]\\n"')
    (shell.folder / "upload.sh").write_text('curl -sS -d "@$1" $URL; echo "$1" >> log.txt')
    shell(f"mkdir in; for n in $(seq 12); do printf $n > in/$n; done; each {tool} ::: $PWD/in/*")
    assert server.posts == each_once(12)


@pytest.mark.parametrize(
    "command",
    [
        "flock lock sh next.sh",
        "flock count.txt sh next.sh",
        "curl -s $URL/counter > /dev/null; flock lock sh next.sh",
        "until (set -C; : > lock) 2> /dev/null; do sleep 0.1; done; sh next.sh; rm lock; :",
        "until mkdir lock 2> /dev/null; do sleep 0.1; done; sh next.sh; rmdir lock; :",
    ],
    ids=["new file", "old file", "after connecting", "exclusive creation", "folder"],
)
def test_a_lock_excludes_other_runs(shell, server, command):
    (shell.folder / "next.sh").write_text(NEXT)
    done = shell(f"each '{command}' ::: $(seq 8)")
    assert server.counter == 8, done.stderr


@pytest.mark.parametrize("where", ["", "--requires 'not home'"])
@pytest.mark.parametrize("steps", ["post,insert", "insert,post", "post,lock_file", "lock_file,post,insert"])
def test_runs_that_lock_what_they_share_lose_nothing(shell, server, steps, where):
    shell(f"each {where} python steps.py {steps} ::: $(seq 8)")
    results = read_results(shell)
    assert server.posts == each_once(8)
    assert results["rows.db"] == (list(range(1, 9)) if "insert" in steps else [])
    assert results["count.txt"] == [b"8" if "lock_file" in steps else b"0"]


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("where", ["", "--requires 'not home'"])
def test_runs_share_a_database_in_wal_mode(shell, server, where, exists):
    (shell.folder / "wal.py").write_text(
        "import sqlite3, steps, sys, time\n"
        "steps.post(sys.argv[1])\n"
        "database = sqlite3.connect('wal.db', timeout=60, autocommit=True)\n"
        "database.executescript('pragma journal_mode = wal; create table if not exists rows (item)')\n"
        "time.sleep(0.2)\n"
        "database.execute('insert into rows values (?)', sys.argv[1:])\n"
        "print(*database.execute('select count(*) from rows').fetchone())\n"
        "database.close()\n"
    )
    shell(f"{'python wal.py 0; ' * exists}each {where} python wal.py ::: $(seq 4)")
    assert shell("python wal.py 9").stdout == f"{5 + exists}\n"


def test_a_job_says_why_it_goes_on_in_place(shell, server):
    done = shell("each python steps.py lock_file,post,stall ::: $(seq 12)")
    assert re.search("in place on this device, side by side, because a run locked or updated count.txt", done.stderr)


def test_an_update_without_a_lock_fails_and_keeps_both_versions(shell, server):
    command = "n=$(cat count.txt); curl -sS -d {} $URL/meet/2; echo $((n + {})) > count.txt"
    done = shell(f"each --requires 'not home' '{command}' ::: 1 2", 1)
    assert server.posts == each_once(2) and "count.txt" in done.stderr
    assert shell("cat count*.txt | sort").stdout.split() == ["1", "2"]


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "0.0.0.0"])
def test_localhost_is_the_callers(shell, hosts, host):
    with serve_counts(hosts[1][0], "127.0.0.1", 8000) as own, serve_counts(hosts[1][1], "127.0.0.1", 8000) as other:
        shell(f"each 'sleep 0.2; curl -sS -d {{}} http://{host}:8000' ::: $(seq 24)")
    assert own.posts == each_once(24) and not other.posts
    assert set(re.findall(r"repeated, because \w+ (.*)", shell.explain())) <= {
        "connected to port 8000 of the caller's localhost"
    }


@pytest.mark.parametrize(
    "command",
    [
        'curl -sS -H "Key: $TRACKING_KEY" -d {} $URL/meet/4; mkdir -p runs/{}; '
        "echo {} > runs/{}/log; ln -sfn {} runs/latest",
        "mkdir -p downloads; curl -sS -d {} -o downloads/{} $URL/meet/4",
        "python steps.py select {}; curl -sS -d {} $URL/meet/4; python steps.py select {}",
    ],
    ids=["tracked sweep", "downloads", "readers of a database"],
)
def test_independent_runs_use_all_devices_side_by_side(shell, server, command):
    done = shell(f"TRACKING_KEY=none each '{command}' ::: $(seq 8)")
    assert server.posts == each_once(8) and server.has_met and len(server.senders) == 2
    assert "further runs" not in done.stderr and not shell.count_repeats()


def test_a_server_within_the_run_is_no_other_program(shell):
    (shell.folder / "own.py").write_text(
        "import socket\nwith socket.create_server(('127.0.0.1', 0)) as own:\n"
        "    socket.create_connection(own.getsockname()).close()\n"
    )
    shell("each 'n=$(cat count.txt); python own.py; sleep 0.3; echo $((n + 1)) > count.txt # {}' ::: $(seq 4)")
    assert read_results(shell)["count.txt"] == [b"4"]


@pytest.mark.parametrize("steps", ["lock_server,post", "post,insert,fail"])
@pytest.mark.parametrize("start", ["run", "detach"])
def test_scripts_and_detached_jobs_follow_the_rule(shell, server, start, steps):
    if start == "run":
        call = f'Program.Run("python steps.py {steps}", n)'
        (shell.folder / "job.wit").write_text(
            f"Job:Once() {{ MapCollection:rows = Grid.ForEach(n in [1, 2, 3, 4, 5, 6]) => {call}; }}"
        )
        shell("meshwit run job.wit")
    else:
        job = shell(f"each --detach python steps.py {steps} ::: $(seq 6)").stdout.split()[0]
        shell(f"meshwit wait {job}", None)
    assert server.posts == each_once(6)
    assert server.counter == 6 if "lock_server" in steps else read_results(shell)["rows.db"] == list(range(1, 7))


@pytest.mark.parametrize("view", ["on", "off"])
@pytest.mark.parametrize("steps", ["lock_server,post", "post,insert", "post,append,fail"])
def test_the_rule_holds_without_a_peer(tmp_path, steps, view):
    with serve_counts() as server:
        shell = fill_folder(Shell(tmp_path / "work", variables={"MESHWIT_FILE_VIEW": view}), server)
        shell(f"each -j4 python steps.py {steps} ::: $(seq 8)", 2 if "fail" in steps else 0)
    results = read_results(shell)
    assert server.posts == each_once(8)
    assert server.counter + len(results["rows.db"]) + len(results["log.txt"]) == 8
