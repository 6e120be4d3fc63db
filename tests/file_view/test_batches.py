"""Short tasks share their exchanges with the caller, and still give the results of a plain loop."""

import re
import sys
import textwrap

import pytest

from tests.file_view.user_hosts import desk_of

pytestmark = [pytest.mark.long, pytest.mark.main_path]
HEAD = """
import os, meshwit, time
from pathlib import Path
def shout(number):
    Path(f"out/{number}").write_text(Path(f"in/{number}").read_text().upper())
    return number
def fill(text, count=300):
    for number in range(count):
        Path(f"in/{number}").write_text(f"{text} {number}")
def read_outputs():
    return {int(file.name): file.read_text() for file in Path("out").iterdir()}
os.mkdir("in"), os.mkdir("out"), fill("note")
executor = meshwit.Executor(requires="not home")
"""
AWAY = "meshwit each --requires 'not home'"


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "2") as made:
        yield made


@pytest.fixture
def shell(desk, request):
    return desk.shell(re.sub(r"\W", "_", request.node.name))


def run_program(shell, text):
    """Run a program that makes its own assertions, and return what meshwit has told it."""
    (shell.folder / "program.py").write_text(HEAD + textwrap.dedent(text))
    return shell(f"{sys.executable} program.py").stderr


def test_a_result_arrives_only_with_its_file(shell):
    text = """
    for number in executor.map(shout, range(300)):
        assert Path(f"out/{number}").read_text() == f"NOTE {number}"
    """
    assert "discarded" not in run_program(shell, text)
    shell("meshwit undo program.py")
    assert not any((shell.folder / "out").iterdir())


def test_a_call_sees_what_its_caller_wrote_before_submitting_it(shell):
    text = """
    for word in ("one", "two", "six"):
        fill(word)
        list(executor.map(shout, range(300)))
        assert read_outputs() == {number: f"{word.upper()} {number}" for number in range(300)}
    for number in range(300, 340):
        Path(f"in/{number}").write_text("late")
        assert Path(f"out/{executor.submit(shout, number).result()}").read_text() == "LATE"
    """
    assert "discarded" not in run_program(shell, text)


@pytest.mark.parametrize(
    "look", ["Path(f'out/{earlier}').exists()", "str(earlier) in os.listdir(f'own/{os.getpid()}')"]
)
def test_a_call_sees_what_its_process_wrote_before(shell, look):
    text = f"""
    def remember(number):
        done = os.__dict__.setdefault("done", [])
        os.makedirs(f"own/{{os.getpid()}}", exist_ok=True)
        found = number % 10 or all({look} for earlier in done[-3:])
        Path(f"own/{{os.getpid()}}/{{number}}").touch()
        done.append(shout(number))
        return found
    os.mkdir("own")
    assert all(executor.map(remember, range(300)))
    """
    assert "discarded" not in run_program(shell, text)


def test_outputs_that_exist_are_found(shell):
    text = """
    def complete(number):
        return None if os.path.exists(f"out/{number}") else shout(number)
    for number in range(0, 300, 7):
        Path(f"out/{number}").write_text("kept")
    assert list(executor.map(complete, range(300))) == [number if number % 7 else None for number in range(300)]
    assert read_outputs() == {number: f"NOTE {number}" if number % 7 else "kept" for number in range(300)}
    """
    assert "discarded" not in run_program(shell, text)


def test_of_two_calls_that_claim_a_name_only_one_counts(shell):
    text = """
    def claim(number):
        if os.path.exists(name := f"out/{number % 150}"):
            return None
        Path(name).write_text(str(number))
        return number
    winners = [number for number in executor.map(claim, [*range(150), *range(299, 149, -1)]) if number is not None]
    assert len(winners) == 150 and read_outputs() == {number % 150: str(number) for number in winners}
    """
    run_program(shell, text)


@pytest.mark.parametrize("failure", ["raise ValueError", "os._exit(3)"])
def test_a_failed_call_costs_the_others_of_its_batch_nothing(shell, failure):
    text = f"""
    def work(number):
        if number in (150, 220):
            {failure}
        if number % 50 == 49:
            with open("log", "a") as log:
                print(number, file=log)
        return shout(number)
    futures = [executor.submit(work, number) for number in range(300)]
    assert [number for number, future in enumerate(futures) if future.exception()] == [150, 220]
    assert read_outputs() == {{number: f"NOTE {{number}}" for number in range(300) if number not in (150, 220)}}
    assert sorted(map(int, Path("log").read_text().split())) == list(range(49, 300, 50))
    """
    run_program(shell, text)


@pytest.mark.parametrize("cause", ["os.listdir('out')", "Path(f'in/{number}').write_bytes(bytes(5 * 10**6))"])
def test_calls_that_were_committed_early_are_not_repeated_after_a_crash(shell, cause):
    text = f"""
    def work(number):
        if number % 70 == 69:
            os._exit(3)
        if number % 70 == 60:
            {cause}
        os.mkdir(f"out/{{number}}")
    futures = [executor.submit(work, number) for number in range(300)]
    assert [number for number, future in enumerate(futures) if future.exception()] == [69, 139, 209, 279]
    """
    run_program(shell, text)


def test_results_do_not_wait_for_a_long_call_of_their_batch(shell):
    text = """
    def work(number):
        while number == 250 and not os.path.exists("released"):
            time.sleep(0.05)
        return shout(number)
    futures = [executor.submit(work, number) for number in range(300)]
    assert [future.result(60) for future in futures[:250]] == list(range(250))
    Path("released").touch()
    assert futures[250].result(60) == 250
    """
    run_program(shell, text)


@pytest.mark.parametrize(
    "command",
    [
        "tr a-z A-Z < in/{} > out/{}",
        "test -e out/{} || cp in/{} out/{}",
        "cp in/{} out/{}; echo {} >> log",
        "cp in/{} out/{}; test $(({} % 60)) != 0 || { read n < count; echo $((n + 1)) > count; }",
    ],
)
def test_runs_equal_a_loop(shell, command):
    renew = "rm -rf in out log; mkdir in out; echo 0 > count; for n in $(seq 300); do echo note $n > in/$n; done"
    renew += "; for n in $(seq 5 9 300); do echo kept > out/$n; done; touch log"
    show = "grep -r . out | sort; sort log; cat count"
    expected = shell(f"{renew}; for n in $(seq 300); do {command.replace('{}', '$n')}; done; {show}").stdout
    assert shell(f"{renew}; {AWAY} '{command}' ::: $(seq 300) && {show}").stdout == expected


def test_the_summary_names_in_place_only_if_files_cost_more_than_the_work(shell):
    shell("mkdir files; cd files; seq 6000 | xargs touch; tar cf ../files.tar .")
    advice = "--in-place avoids that, but gives up"
    unpack = "meshwit each --requires home -j1 'mkdir {0} && tar xf files.tar -C {0}' ::: $(seq {1})"
    assert advice in shell(unpack.format("many{}", 8)).stderr
    assert advice not in shell("meshwit each 'sleep 0.2; echo > {}.txt' ::: $(seq 12)").stderr
    assert advice not in shell(unpack.format("own{}", 8).replace("-j1", "--in-place")).stderr
