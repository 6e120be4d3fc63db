"""Live files reach the caller while their task runs. A task that is being watched waits for the file `go`."""

import json
import shlex
import signal

import pytest

from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for

pytestmark = pytest.mark.long

AWAY = "--requires 'not home'"
WAIT = "until [ -e go ]; do sleep 0.1; done"
BEFORE = {"out": None, "out/old": b"old\n", "out/log": b"earlier\n", "input": b"input\n"}


def fill(desk, shell, files):
    for name, content in files.items():
        if content is None:
            (shell.folder / name).mkdir()
        else:
            (shell.folder / name).write_bytes(content)
    desk.give(shell.folder)


def await_content(shell, process, name, content):
    def has_arrived():
        assert process.poll() is None, process.communicate()
        return (file := shell.folder / name).exists() and file.read_bytes() == content

    wait_for(has_arrived, name, patience_s=300)


def undo(shell, code=0):
    jobs = json.loads(shell("meshwit undo --json").stdout)["jobs"]
    [job] = [job for job in jobs if job["folder"] == str(shell.folder)]
    shell(f"meshwit undo {job['id']}", code)


def release(shell, process):
    (shell.folder / "go").touch()
    return shell.finish(process)


@pytest.mark.main_path
@pytest.mark.parametrize(
    "start",
    [
        f"meshwit exec {AWAY} --no-repeat --live logs/a.log",
        "meshwit exec --requires home --no-repeat --live 'logs/*.log'",
        f"echo a | meshwit each {AWAY} --no-repeat --live 'logs/{{}}.log'",
        "echo a | meshwit each --here --no-repeat --live logs",
    ],
)
def test_log_can_be_followed_while_other_files_stay_private(both, start):
    command = f"ls; mkdir logs; echo x > result; (echo one; {WAIT}; echo two) > logs/a.log; true"
    process = both.start(f"{start} '{command}'")
    await_content(both, process, "logs/a.log", b"one\n")
    assert not (both.folder / "result").exists()
    with (both.folder / "logs/a.log").open("rb") as followed:
        release(both, process)
        assert followed.read() == b"one\ntwo\n"
    assert (both.folder / "result").exists()
    undo(both)
    assert both.files() == {"go": b""}


@pytest.mark.parametrize(
    "command",
    [
        "echo a >> out/log; sleep 1.2; echo b >> out/log; cp out/log copy; : >> out/empty",
        "echo a > out/log; echo b >> out/log; printf X 1<> out/log; truncate -s 3 out/log",
        "rm out/log; echo a >> out/log; rm out/old",
        "for i in 1 2 3; do seq ${i}00000 > tmp; mv out/old out/older; mv tmp out/old; done; cat out/older > copy",
        "mv out/old moved; mv input out/new; cat moved out/new > both; chmod 600 out/log",
        "mkdir -p tmp/a; echo 1 > tmp/a/b; rm -r out; mv tmp out; ln -s a/b out/latest; ln out/a/b linked",
        "exec 3< out/old; echo new > tmp; mv tmp out/old; cat <&3 > copy",
        "ln out/log linked; echo more >> linked; echo a > new; ln new out/new; echo b >> new",
        "rm -r out; echo file > out",
        "mv out elsewhere; mkdir out; grep absent input > out/log; true",
    ],
)
def test_files_end_as_with_sh_and_undo_restores_them(desk, both, command):
    plain = desk.shell(f"{both.folder.name}-plain")
    for shell in (plain, both):
        fill(desk, shell, BEFORE)
    plain(f"sh -c '{command}'")
    both(f"meshwit exec {AWAY} --no-repeat --live out '{command}'")
    assert both.files() == plain.files()
    undo(both)
    assert both.files() == BEFORE


def test_open_text_grows_beside_the_version_that_it_will_replace(desk, both):
    fill(desk, both, {"state": b"whole\n"})
    process = both.start(f"meshwit exec {AWAY} --live state '(echo one; {WAIT}; echo two) > state'")
    await_content(both, process, "state.partial", b"one\n")
    assert (both.folder / "state").read_bytes() == b"whole\n"
    release(both, process)
    assert both.files() == {"state": b"one\ntwo\n", "go": b""}


@pytest.mark.parametrize("start", [f"meshwit exec {AWAY}", "meshwit exec --requires home", "each --here -N0"])
@pytest.mark.parametrize(
    ("code", "last"), [("1/0", b"division by zero\n"), ("print('no line end', end=''); exit(1)", b"no line end")]
)
def test_the_file_with_the_error_of_a_failed_task_is_named(desk, both, start, code, last):
    fill(desk, both, {"c.log": b"ok\n", "fail.py": code.encode()})
    done = both(f"{start} --live c.log 'python fail.py > c.log 2>&1' {'::: a' * ('each' in start)}", 1)
    assert done.stderr.count("c.log is in c.log.partial") == 1, done.stderr
    assert both.files()["c.log"] == b"ok\n" and both.files()["c.log.partial"].endswith(last)


@pytest.mark.parametrize(
    ("line", "source"),
    [
        ("sh job.sh", f"meshwit each --requires home --live a.log '(echo {{}}; {WAIT}) > a.log' ::: a"),
        ("meshwit run job.wit", f'Job:Main() {{ Program.Run("(echo a; {WAIT}) > a.log", live: ["a.log"]); }}'),
        (
            "python job.py",
            "import meshwit, os\npool = meshwit.Executor(requires='not home', live=['a.log'])\n"
            f"pool.submit(os.system, '(echo a; {WAIT}) > a.log').result()",
        ),
    ],
    ids=["each", "script", "call"],
)
def test_the_file_with_the_new_lines_is_named_while_the_task_runs(desk, both, line, source):
    fill(desk, both, {"a.log": b"earlier\n", line.split()[-1]: source.encode()})
    process = both.start(line)
    assert any("a.log is in a.log.partial" in message for message in process.stderr)
    assert both.files()["a.log.partial"] == b"a\n"
    release(both, process)
    assert both.files()["a.log"] == b"a\n" and "a.log.partial" not in both.files()


SAVING = """
import os, pathlib, time
pathlib.Path("out/state").write_bytes(b"whole\\0")
{before}
with open("out/state", "wb", 0) as file, open("out/first", "wb", 0) as first:
    file.write(b"half\\n\\0"), first.write(b"half\\n\\0")
    os.system("echo writing >> out/log")
    {end}
"""


@pytest.mark.parametrize(
    ("before", "end"),
    [("", "os.kill(os.getpid(), 9)"), ("os.remove('out/state')", "os._exit(3)"), ("", "time.sleep(500)")],
)
def test_half_written_checkpoint_never_arrives(desk, both, before, end):
    fill(desk, both, {"out": None})
    program = shlex.quote(SAVING.format(before=before, end=end))
    process = both.start(f"exec meshwit exec {AWAY} --live out python -Sc {program}")
    if "sleep" in end:  # Python then closes the files as if they were finished
        await_content(both, process, "out/log", b"writing\n")
        process.send_signal(signal.SIGINT)
    assert both.finish(process, None).returncode
    assert both.files() == {"out": None, "out/state": b"whole\0", "out/log": b"writing\n"}


@pytest.mark.parametrize("removal", ["rm state", "mv state old"])
def test_appending_after_a_removal_does_not_make_a_log(desk, both, removal):
    fill(desk, both, {"state": b"whole\n"})
    both(f"meshwit exec {AWAY} --live state '{removal}; exec >> state; echo half; exit 3'", 3)
    assert both.files()["state"] == b"whole\n"
    assert both.files()["state.partial"] == b"half\n"


def test_log_is_not_repeated_when_a_checkpoint_is_sent_again(desk, both):
    fill(desk, both, {"out": None})
    saving = f"exec 3> out/state; head -c 1 /dev/zero >&3; echo one >> log; {WAIT}; echo two >> log; exec 3>&-"
    command = f"{saving}; until [ -e end ]; do sleep 0.1; done"
    process = both.start(f"meshwit exec {AWAY} --no-repeat --live log --live out '{command}'")
    await_content(both, process, "log", b"one\n")
    (both.folder / "out").chmod(0o555)
    (both.folder / "go").touch()
    await_content(both, process, "log", b"one\ntwo\n")
    both("sleep 1; chmod 755 out; touch end")
    both.finish(process)
    assert both.files()["log"] == b"one\ntwo\n"
    assert both.files()["out/state"] == b"\0"


def list_large_blobs(*devices):
    files = (file for device in devices for file in device.folder.rglob("blobs/??/*"))
    return {file for file in files if file.stat().st_size > 500_000}


@pytest.mark.parametrize("place", [AWAY, "--requires home"])
def test_checkpoints_leave_no_blobs(desk, both, place):
    before = list_large_blobs(*desk.devices)
    both(f"meshwit exec {place} --no-repeat --live state 'for i in 1 2 3 4; do (pwd; seq ${{i}}00000) > state; done'")
    both("(pwd; seq 400000) | cmp - state")  # the folder keeps the cases from sharing blobs
    assert (both.folder / "state").stat().st_nlink == 1
    assert list_large_blobs(*desk.devices) == before


def test_output_of_a_discarded_attempt_leaves_no_blob_at_the_caller(desk, both):
    before = list_large_blobs(desk.caller)
    fill(desk, both, {"data": b"first\n"})
    command = f"cat data; seq 400000 > data; echo read >> log; {WAIT}"
    process = both.start(f"meshwit each {AWAY} --live log '{command}; : {{}}' ::: a")
    await_content(both, process, "log", b"read\n")
    (both.folder / "data").write_text("second\n")
    assert release(both, process).stdout == "second\n"
    assert list_large_blobs(desk.caller) == before


def test_runs_on_both_devices_share_a_log(both):
    both("each --no-repeat --live log 'ls; echo {} >> log; sleep 1.2; echo {} >> log' ::: a b c d e f")
    assert sorted(both.files()["log"].decode().split()) == sorted("abcdef" * 2)
    undo(both)
    assert both.files() == {}


SCRIPT = f"""Job:Main()
{{
    MapCollection:rows = Grid.ForEach(x in ["a"], ProcessingOptions(Requires: "not home"))
        => Program.Run("echo {{}} > {{}}.log; {WAIT}", x, live: ["{{}}.log"]);
}}
"""
CALLS = """
import logging, os, time, meshwit

def work(text):
    logging.basicConfig(filename="a.log", filemode="{mode}", format="%(message)s", force=text == "a")
    logging.warning(text)
    while not os.path.exists("go"):
        time.sleep(0.1)

with meshwit.Executor(1, requires="not home", live=["a.log"]) as executor:
    for text in "ab":
        executor.submit(work, text).result()
"""


@pytest.mark.parametrize(
    ("line", "source", "log"),
    [
        ("meshwit run job.wit", SCRIPT, b"a\n"),
        ("meshwit run job.wit", f'Job:Main() {{ Program.Run("echo a > a.log; {WAIT}", live: ["a.log"]); }}', b"a\n"),
        ("python job.py", CALLS.format(mode="a"), b"a\nb\n"),
        ("python job.py", CALLS.format(mode="w"), b"a\nb\n"),
        ("python job.py", f"import meshwit; meshwit.each('echo {{}} > a.log; {WAIT}', ['a'], live=['a.log'])", b"a\n"),
        (
            "sh job.sh",
            f"meshwit result --wait $(meshwit each --detach --live a.log 'echo {{}} >a.log; {WAIT}' ::: a)",
            b"a\n",
        ),
    ],
    ids=["grid", "script", "calls-appending", "calls-writing", "python-each", "detached"],
)
def test_every_interface_has_live_files(desk, both, line, source, log):
    fill(desk, both, {line.split()[-1]: source.encode()})
    process = both.start(line)
    await_content(both, process, "a.log", b"a\n")
    release(both, process)
    assert both.files()["a.log"] == log
    undo(both)
    assert "a.log" not in both.files()


def test_a_job_that_this_device_leads_can_be_awaited_after_its_end(both):
    job = both("each --detach --live log true ::: a").stdout.strip()
    for _ in range(2):
        assert "completed" in both(f"meshwit result --wait {job}").stderr


def test_without_views_runs_work_in_place(both):
    process = both.start(f"MESHWIT_FILE_VIEW=off meshwit each --live log 'echo {{}} > log; {WAIT}' ::: a")
    await_content(both, process, "log", b"a\n")
    assert "has live files" in release(both, process).stderr
    assert "no file view" in both(f"MESHWIT_FILE_VIEW=off meshwit exec {AWAY} --live log true", 255).stderr


def test_runs_with_live_files_are_not_restored(both):
    both("for i in 1 2; do rm -f log; meshwit exec --cache --live log 'echo a > log'; done")
    assert both.files() == {"log": b"a\n"}


@pytest.mark.parametrize("options", ["--live ''", "--live '**/log'", "--live log --duplicates"])
def test_invalid_options_are_refused(both, options):
    assert "live" in both(f"each {options} touch ::: a", 255).stderr
    assert both.files() == {}


TRAINING = """
import io, os, sys, time

def train():
    import torch

    torch.set_num_threads(1)
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(64, 512), torch.nn.Dropout(), torch.nn.Linear(512, 1))
    optimizer = torch.optim.SGD(model.parameters(), 0.01, momentum=0.9)
    first = 0
    if os.path.exists("state.pt"):
        first, weights, momenta, generator = torch.load("state.pt")
        model.load_state_dict(weights), optimizer.load_state_dict(momenta), torch.set_rng_state(generator)
    for epoch in range(first, 8):
        inputs = torch.randn(32, 64)
        optimizer.zero_grad()
        (model(inputs) - inputs[:, :1]).square().mean().backward()
        optimizer.step()
        state = epoch + 1, model.state_dict(), optimizer.state_dict(), torch.get_rng_state()
        if epoch == 5 and not first and sys.argv[1:] != ["undisturbed"]:
            torch.save(state, data := io.BytesIO())
            half = open("state.pt", "wb", 0)
            half.write(data.getvalue()[:150_000])
            os.system("echo 5 >> epochs; sleep 500")
        with open("epochs", "a") as log:
            print(epoch, file=log)
        torch.save(state, "state.pt")
    with open("weights", "w") as file:
        print([part.tolist() for part in model.parameters()], file=file)

if sys.argv[1:] == ["call"]:
    import meshwit

    with meshwit.Executor(requires="not home", live=["state.pt", "epochs"]) as executor:
        executor.submit(train).result()
else:
    train()
"""


@pytest.mark.only_in("torch")
@pytest.mark.parametrize(
    "line",
    [f"meshwit exec {AWAY} --live state.pt --live epochs python train.py", "python train.py call"],
    ids=["exec", "call"],
)
def test_training_loses_one_epoch_when_its_device_is_killed_while_saving(line):
    pytest.importorskip("torch")
    with desk_of(2, "--slots", "1") as desk:
        plain, shell = desk.shell("plain"), desk.shell("disturbed")
        for each in (plain, shell):
            fill(desk, each, {"train.py": TRAINING.encode()})
        plain("python train.py undisturbed")
        process = shell.start(line)
        await_content(shell, process, "epochs", b"0\n1\n2\n3\n4\n5\n")
        desk.devices[1].kill()
        desk.devices[1].up("--slots", "1")
        shell.finish(process)
        assert shell.files()["epochs"].decode().split() == list("012345567")
        assert shell.files()["weights"] == plain.files()["weights"]
