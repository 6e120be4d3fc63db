"""A resumed job gives the files of a plain loop, whatever its unfinished runs have left."""

import re
import signal
import tempfile
from pathlib import Path

import pytest

from tests.accounts import with_view_and_copies
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
REFUSES = "set -C; echo half > $1.out || exit 1; pause $1; echo whole >> $1.out"
SKIPS = "[ -e $1.out ] && exit; echo half > $1.out; pause $1; echo whole >> $1.out"
MAKES_FOLDER = "mkdir $1.d $1.d/sub || exit 1; echo half > $1.d/sub/out; pause $1; echo whole >> $1.d/sub/out"
SAVES = "{ cat $1.ckpt; echo step; } > $1.new; mv $1.new $1.ckpt"
LOGGED = "each -j2 --joblog ../log ./step.sh ::: a b"


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts(2, "--slots", "2") as made:
        yield made


@pytest.fixture(params=["home", "not home"])
def mesh(hosts, overrides, request):
    each = f"meshwit each --requires '{request.param}'"
    return Shell(Path(tempfile.mkdtemp(dir=hosts[0]), "work"), hosts[1][0], each, overrides)


def write_step(shell, code):
    """With `PAUSES` set, a run tells that it has written half of its output, and waits."""
    pause = 'pause() { [ -z "$PAUSES" ] || { echo "$1 has paused"; sleep 600; }; }'
    (shell.folder / "step.sh").write_text(f"#!/bin/bash\n{pause}\n{code}\n")
    (shell.folder / "step.sh").chmod(0o755)


def interrupt(shell, line):
    """Press Ctrl-C when two runs have paused, and return the messages."""
    process = shell.start(f"export PAUSES=1; exec {line.replace('each', 'each -u', 1)}")
    assert all("has paused" in process.stdout.readline() for _ in range(2))
    process.send_signal(signal.SIGINT)
    messages = shell.finish(process, 130).stderr
    assert "possibly incomplete" in messages
    return messages


def run_loop(shell):
    plain = Shell(shell.folder.with_name("plain"), shell.device)
    plain(f"cp -p {shell.folder}/step.sh .; for name in a b; do ./step.sh $name; done")
    return plain.files()


@with_view_and_copies
@pytest.mark.parametrize("code", [REFUSES, SKIPS, MAKES_FOLDER], ids=["refuses", "skips", "makes a folder"])
def test_resuming_from_a_job_log_gives_whole_outputs(mesh, code):
    write_step(mesh, code)
    interrupt(mesh, LOGGED)
    left = mesh.files()
    mesh(LOGGED.replace("each", "each --resume --dry-run"))
    assert mesh.files() == left
    done = mesh(LOGGED.replace("each", "each --resume"))
    assert mesh.files() == run_loop(mesh)
    mesh(re.search(r"meshwit undo \w+", done.stderr)[0])
    assert mesh.files() == left


def test_resuming_needs_no_peer(alone):
    write_step(alone, REFUSES)
    interrupt(alone, LOGGED)
    interrupt(alone, LOGGED.replace("each", "each --resume"))
    alone(LOGGED.replace("each", "each --resume"))
    assert alone.files() == run_loop(alone)


def test_meshwit_resume_keeps_what_the_user_has_changed_and_live_files(mesh):
    """The second attempt of a run finds its checkpoint, and does not pause."""
    write_step(mesh, f"[ -e $1.ckpt ] && PAUSES=; {SAVES}; {SKIPS}")
    messages = interrupt(mesh, "each -j2 --live '{}.ckpt' ./step.sh ::: a b")
    mesh("echo mine > a.out; " + re.search(r"meshwit resume \w+", messages)[0])
    assert mesh("cat a.out b.out a.ckpt b.ckpt").stdout.split() == ["mine", "half", "whole", *["step"] * 4]


def test_the_files_of_a_killed_run_stay_until_it_is_repeated(alone):
    write_step(alone, REFUSES.replace("pause $1", '[ "$PAUSES" != $1 ] || kill -9 0'))
    alone(f"export PAUSES=a; {LOGGED}", code=1)
    alone(LOGGED.replace("each", "each --resume"))
    assert alone.files()["a.out"] == b"half\n"
    alone(LOGGED.replace("each", "each --resume-failed"))
    assert alone.files() == run_loop(alone)


def test_the_files_of_another_job_stay(alone):
    write_step(alone, REFUSES)
    interrupt(alone, LOGGED)
    left = alone.files()
    alone("each --resume --joblog ../other true ::: a b")
    assert alone.files() == left


def test_the_files_of_a_failed_run_that_is_not_repeated_stay(alone):
    write_step(alone, REFUSES.replace("pause $1", '[ -z "$PAUSES" ] || kill -9 0'))
    alone(f"export PAUSES=1; {LOGGED}", code=2)
    alone(LOGGED.replace("each", "each --resume-failed").removesuffix(" b"))
    assert alone("cat a.out b.out").stdout.split() == ["half", "whole", "half"]


def test_a_file_that_other_runs_have_extended_stays(alone):
    """The first try of `a` creates the file, and its second try ends only when `b` has added to it."""
    await_b = f"until grep -q b {alone.folder}/all; do sleep 0.1; done"
    await_a = f"until [ -e {alone.folder}/all ]; do sleep 0.1; done"
    steps = f'a) [ -n "$PAUSES" ] || exit 0; if [ -e all ]; then {await_b}; else echo head > all; fi; kill -9 0;;'
    write_step(alone, f"case $1 in {steps} b) {await_a}; echo b >> all;; esac")
    alone(f"export PAUSES=1; {LOGGED.replace('each', 'each --retries 2')}", code=1)
    alone(LOGGED.replace("each", "each --resume-failed"))
    assert alone("cat all").stdout.split() == ["head", "b"]
