"""`meshwit exec` behaves like the command itself: each line also runs without it, and must give the same."""

import shutil
import sys

import pytest

from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform == "win32" or not shutil.which("bash"), reason="needs a POSIX shell"),
]

AWAIT = "await() { until grep -qs $1 $2; do sleep 0.05; done; }\n"
LINES = {
    "words": """$X printf '[%s]' 'a b' '' '$HOME' '*' {} -v "it's" $'\\xff'""",
    "status": "$X sh -c 'echo out; echo err >&2; echo kept >f; exit 3'; echo $?; cat f",
    "state": "mkdir d; cd d; umask 027; A=1 $X sh -c 'echo $A >f'; A=2 $X printenv A; cat f; ls -l f | cut -c-10",
    # Unlike a shell, `env` exits with 126 if a folder in PATH is unreadable.
    "missing": "PATH=${PATH%%:*}:/usr/bin:/bin; touch f; for p in no-such ./f; do $X $p 2>/dev/null; echo $?; done",
    "order": "$X sh -c 'echo 1; echo 2 >&2; echo 3; echo 4 >/dev/stderr' 2>&1 | cat",
    "piped": "seq 3 | $X sort -r; seq 1500000 | $X cat | cksum; (sleep 1; echo late) | $X cat",
    "reopened": "seq 3 | { sleep 0.2; $X sh -c 'read n; cat /dev/stdin'; }; seq 3 >f; $X test -f /dev/stdin <f",
    "endless": "yes | $X head -n 2",
    "never closed": "mkfifo p; command exec 3<>p; rm p; $X echo done <&3",
    "unread": "seq 2 | while read n; do $X echo $n; done; seq 99999 | { $X sleep 0.5; cksum; }",
    "partly read": "seq 3 >f; { $X sh -c 'read n'; cat; } <f; (seq 3; sleep 1) | { $X sh -c 'read n'; cat; }",
    "dialogue": """coproc $X sh -c 'read a; echo got $a; read b; exit $b'; p=$!
        echo 1 >&${COPROC[1]}; read -u ${COPROC[0]} line; echo $line; echo 7 >&${COPROC[1]}; wait $p; echo $?""",
    "trap": """set -m; for s in INT TERM USR1; do
        $X bash -c "trap 'echo $s >f; exit 5' $s; echo $s >&2; while :; do sleep 0.1; done" 2>$PWD.log &
        set +m; await $s $PWD.log; kill -$s $!; wait $!; echo $?; cat f; set -m; done 2>/dev/null""",
    "killed": """$X sh -c 'echo part >f; echo up >&2; exec sleep 500' 2>$PWD.log &
        await up $PWD.log; kill $!; wait $!; echo $?; cat f""",
}
VIEW_LINES = {
    "closed reader": "env --default-signal $X yes | head -n 1; echo ${PIPESTATUS[0]}",
    "blocked reader": """mkfifo p; command exec 3<>p; rm p; $X yes >&3 & read <&3; kill $!; wait $!; echo $?""",
    "one slot": "seq 1000000 | $X cat | cat | $X cksum",
    "locale": "unset LC_ALL LANG LC_CTYPE; printf 'é' | $X wc -m",
    "terminal": """printf 'a\\nb\\n' | X=$X SHELL=/bin/sh script -qec '$X sort -r -o f' /dev/null >/dev/null; cat f""",
}
REPEATED = """echo old >in; (await up $PWD.log; echo new >in) &
    seq 50000 |
    meshwit exec --requires 'not home' %s sh -c 'cksum; %s; rm in; echo up >&2; sleep 2; echo x >>out' 2>$PWD.log"""


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1", prepare=lambda desk: desk.configure(desk.devices[1], is_bare=False)) as made:
        yield made


@pytest.fixture
def shell(desk, tmp_path):
    return desk.shell(tmp_path.name)


def compare(shell, line, prefix):
    expected, found = (
        shell(f"{AWAIT}mkdir {name}; cd {name}; X='{words}'\n{line}") for name, words in (("a", "env"), ("b", prefix))
    )
    assert (found.stdout, found.stderr) == (expected.stdout, expected.stderr)


@pytest.mark.long
@pytest.mark.parametrize("name", LINES | VIEW_LINES)
@pytest.mark.main_path
def test_in_a_view(shell, name):
    compare(shell, (LINES | VIEW_LINES)[name], 'meshwit exec --requires peer=="d1"')


@pytest.mark.long
@pytest.mark.parametrize("name", LINES)
@pytest.mark.main_path
def test_in_a_copy(shell, name):
    compare(shell, LINES[name], 'env MESHWIT_FILE_VIEW=off meshwit exec --requires peer=="d1"')


@pytest.mark.parametrize(("name", "options"), [("words", ""), ("dialogue", "--timeout 500")])
def test_without_a_peer(tmp_path, name, options):
    compare(Shell(tmp_path / "work"), LINES[name], f"meshwit exec {options}")


@pytest.mark.long
def test_a_repeat_gets_the_same_input_and_prints_once(shell):
    done = shell(AWAIT + REPEATED % ("", "cp in copy") + "; cat copy out")
    assert done.stdout == shell("seq 50000 | cksum").stdout + "new\nx\n"


@pytest.mark.long
def test_contradicted_output_is_retracted_or_fails(shell):
    line = AWAIT + "rm -f $PWD.log; " + REPEATED % ("", "cat in")
    done = shell(f"echo first >result; {line} >>result; cat result")
    assert done.stdout == shell("echo first; seq 50000 | cksum; echo new").stdout
    shell(line, 255)


@pytest.mark.long
def test_further_descriptors_stay_here(shell):
    assert shell("meshwit exec cat <(echo a)").stdout == "a\n"
    shell("meshwit exec --requires 'not home' cat <(echo a)", 255)


@pytest.mark.long
def test_errors_have_their_own_exit_codes(shell):
    shell("meshwit exec --timeout 0.5 sleep 500", 124)
    assert (
        shell("for o in --gpus=9 --nonsense --memory=x; do meshwit exec $o true; echo $?; done").stdout == "255\n" * 3
    )


@pytest.mark.long
@pytest.mark.parametrize("stop", ["kill -KILL $!", "meshwit cancel stopped"])
def test_stopping_ends_the_program_and_keeps_its_files(desk, shell, stop):
    command = "meshwit exec --title stopped --requires 'not home' 'echo part >f; echo up; sleep 500'"
    shell(f"{AWAIT}{command} >$PWD.log & await up $PWD.log; {stop}; ! wait $!")
    wait_for(lambda: shell.files() == {"f": b"part\n"}, "its file", desk.caller)
    wait_for(lambda: all(job["state"] != "running" for job in desk.caller.get("jobs")), "its end", desk.caller)


@pytest.mark.long
def test_cache(shell):
    run = "meshwit exec --cache 'read n; echo $n; sort in; date +%N | tee out; echo note >&2'"
    first = shell(f"echo a >in; seq 2 >lines; {{ {run}; cat - out; }} <lines")
    again = shell(f"rm out; {{ {run}; cat - out; }} <lines")
    assert (again.stdout, again.stderr) == (first.stdout, first.stderr)
    assert shell(f"{run} <lines 2>&1").stdout.endswith("note\n")
    assert shell(f"echo b >in; {run} <lines 2>&1; {run} <lines").stderr == "note\n"
    assert shell(f"{run} <lines").stdout.startswith("1\nb\n")
    late = shell(f"{run}; for n in 5 6; do (sleep 3; echo $n) | {run}; done")
    assert late.stdout.split("\n")[3:7:3] == ["5", "6"]
    never_closed = "mkfifo p; command exec <>p; rm p; for n in 1 2; do meshwit exec --cache date +%N; done"
    assert len(set(shell(never_closed).stdout.split())) == 1


@pytest.mark.long
def test_a_reset_connection_is_not_the_end_of_stdin(shell):
    program = (
        "import socket, subprocess, sys; near, far = socket.socketpair(); near.send(bytes(1)); far.close();"
        "sys.exit(subprocess.call(sys.argv[1:], stdin=near))"
    )
    shell(f"python -c '{program}' cat", 1)
    assert "reset" in shell(f"python -c '{program}' meshwit exec cat", 255).stderr
