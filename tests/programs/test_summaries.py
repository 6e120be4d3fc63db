"""The messages of real jobs on two devices, counted line by line. `tests/cli/test_closing_lines.py` has the wording."""

import re
import signal

import pytest

from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for

pytestmark = pytest.mark.long
AWAY = "--requires 'not home'"
TIME = r"\d[\d.]* (?:s|min(?: \d+ s)?)"
GAIN = r"(?:; about .* on d0 alone.*)?"


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "2") as made:
        yield made


@pytest.fixture
def shell(desk, request):
    return desk.shell(f"job{id(request)}")


def assert_lines(messages, *patterns):
    assert re.fullmatch("".join(f"{pattern}\n" for pattern in patterns), messages), messages


@pytest.mark.main_path
def test_a_success_takes_one_line_and_explain_has_the_rest(shell):
    line, closing = f"each {AWAY} 'sleep 1; echo $$ > {{}}.out' ::: a b c", f"meshwit: 3 runs in {TIME}: 3 on d1"
    assert_lines(shell(line).stderr, closing)
    assert "used a file view: d1" in (explained := shell.explain()) and "on d1, work" in explained
    assert_lines(shell(line).stderr, r"meshwit: 3 files replaced or deleted; .*: meshwit undo \w+", closing)


def test_explain_takes_the_latest_job_with_or_without_a_peer(shell):
    shell(f"each {AWAY} true ::: a; each --here true ::: a")
    assert "used a file view: " in (explained := shell.explain()) and "d1" not in explained
    shell(f"each --title last {AWAY} true ::: a")
    done = shell("meshwit explain")
    assert "used a file view: d1" in done.stdout and "(last)" in done.stderr


@pytest.mark.parametrize(
    ("line", "closing"),
    [
        (f"meshwit make {AWAY} -s -j", f"meshwit: 1 command in {TIME}: 1 on d1"),
        (f"meshwit exec -v {AWAY} true", rf"meshwit: 1 run in {TIME}: 1 on d1; job \w+"),
        ("meshwit run job.wit", f"completed in {TIME}{GAIN}; the script wrote a.txt"),
        ("meshwit train --cores 1 t.py", f"meshwit: completed in {TIME}: 1 on d0, 1 on d1"),
        (
            f"each {AWAY} --grid n=1,2 'echo {{n}}'",
            f"meshwit: 2 runs in {TIME}: 2 on d1; the results are in results.csv",
        ),
        ("meshwit attach $(each --detach sleep ::: 0.1 2> /dev/null)", f"meshwit: 1 run in {TIME}: 1 on d[01]{GAIN}"),
        ("meshwit attach $(meshwit train --detach t.py 2> /dev/null)", f"completed in {TIME}{GAIN}"),
    ],
    ids=["make", "exec", "run", "train", "study", "attach", "attach to a training"],
)
def test_every_kind_of_job_ends_with_one_line(shell, line, closing):
    shell(r"printf 'a:\n\tsort Makefile > a\n' > Makefile; echo pass > t.py")
    shell("""echo 'Job:Main() { Files.WriteText("a.txt", "a"); }' > job.wit""")
    messages = re.sub(r"(?m)^\d+ of \d+ .*\n", "", shell(line).stderr)  # the progress of a busy machine
    assert_lines(messages, closing)


def test_a_command_that_fails_everywhere_gets_no_advice_about_devices(shell, desk):
    """The first attempt is on the other device, since a second job holds both slots of this one."""
    busy = shell.start("exec meshwit each --requires home -u 'echo started; sleep' ::: 600 600")
    try:
        assert [busy.stdout.readline() for _ in "ab"] == ["started\n"] * 2
        process = shell.start("each --title bad 'sleep 1; exit 3; : {}' ::: a b")
        wait_for(lambda: "it is repeated" in desk.caller.run("logs", "bad").stdout, "a failure there", desk.caller)
    finally:
        busy.send_signal(signal.SIGINT)
        shell.finish(busy, None)
    assert_lines(
        re.sub("meshwit: waiting .*\n", "", shell.finish(process, 2).stderr),
        r"meshwit: runs 1 \(a\), 2 \(b\) on .*: exit code 3",
        f"meshwit: 2 runs in {TIME}, 2 failed: .*",
        r"meshwit: to run what has not succeeded: meshwit resume \w+",
    )
    assert "had to be checked here" in shell.explain()


@pytest.mark.parametrize("command", ["ffmpgg -i {}", "no-such-tool {} > {}.out"])
def test_a_program_that_every_device_lacks_is_named_only_in_the_error(shell, command):
    messages = shell(f"each '{command}' ::: 1 2 3 4", None).stderr
    assert sum(command.split()[0] in line for line in messages.splitlines()) == 1, messages


@pytest.mark.parametrize("options", ["Retries: 2", 'Retries: 2, OnError: "Skip"'])
def test_a_script_states_the_cause_of_a_failure_once(shell, options):
    step = f'Grid.ForEach(n in [1, 2, 3], ProcessingOptions({options})) => Image.Open("gone.png")'
    (shell.folder / "job.wit").write_text(f"Job:Main() {{\n{step};\n}}")
    messages = shell("meshwit run job.wit", int("Skip" not in options)).stderr
    assert messages.count("there is no file") == 1, messages


@pytest.mark.parametrize(
    "line",
    [
        "each --live '{}.log' 'sh work {}' ::: 1 2",
        "meshwit run job.wit",
        "python calls.py",
        "meshwit attach $(each --detach --live '{}.log' 'sh work {}' ::: 1 2)",
    ],
    ids=["each", "run", "map", "attach"],
)
def test_a_lost_device_is_named_once(line):
    """Each task waits, so the two devices have one each."""
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("work")
        (shell.folder / "work").write_text("echo started >> $1.log; until [ -e go ]; do sleep 0.1; done")
        (shell.folder / "job.wit").write_text(
            'Job:Main() { Grid.ForEach(n in [1, 2]) => Program.Run("sh work {}", n, live: ["{}.log"]); }'
        )
        (shell.folder / "calls.py").write_text(
            "import meshwit, os\nlist(meshwit.map(os.system, ['sh work 1', 'sh work 2'], live=['*.log']))"
        )
        desk.give(shell.folder)
        process = shell.start(line)
        wait_for(lambda: len(list(shell.folder.glob("*.log"))) == 2, "both have started", *desk.devices)
        desk.devices[1].kill()
        (shell.folder / "go").touch()
        messages = shell.finish(process).stderr
        assert messages.count("d1 was lost") == 1 and "idle time" not in messages, messages
