"""Between Windows and Linux, generated jobs give the results and files of a plain loop on the caller's system.

Only `python -m tests.systems windows` collects this file.
"""

import contextlib
import json
import subprocess
import threading
from collections import Counter

import pytest

from tests.released.releases import FOLDER, Release
from tests.systems.guests import PATIENCE_S
from tests.systems.mixed_mesh import OPTIONS, from_each_side, mixed_mesh, wait_for, wait_until_owned

MUST_WAIT = ".hidden", "differs only in case", "for one file", "not a valid path"
"""Hidden files are not sent ahead, and Windows cannot hold every name of Linux."""
ENDED = "completed", "failed", "cancelled"
STALLED_S = 300
"""A case takes seconds. This is below its own limit, at which the job would be cancelled and its state lost."""


@pytest.fixture(scope="module")
def pair():
    with mixed_mesh() as pair:
        yield pair


def print_state(caller):
    for command in ("peers", "jobs", "explain"):
        done = caller.run(command)
        print(f"--- meshwit {command}\n{done.stdout}{done.stderr}")


@contextlib.contextmanager
def comparison_on(caller):
    """Yield a function that calls a method of `loop_comparison.Comparison` on that device."""
    caller.documents.mkdir(exist_ok=True)
    command = [caller.python, "-m", "tests.systems.loop_comparison"]
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (errors := caller.folder / "errors.txt").open("w") as log:
        process = caller.host.popen(command, env=caller.environment, cwd=caller.documents, stderr=log, **streams)

    def call(*request):
        print(json.dumps(request), file=process.stdin, flush=True)
        (stall := threading.Timer(STALLED_S, print_state, [caller])).start()
        try:
            answer = process.stdout.readline()
        finally:
            stall.cancel()
        assert answer, f"{request}: {errors.read_text(errors='replace')}{caller.read_log()}"
        return json.loads(answer)

    try:
        yield call
    finally:
        process.stdin.close()
        process.stdout.close()
        process.wait(PATIENCE_S)


def compare(caller, seeds):
    """The faults of these cases, and the share of their tasks that the other device has completed."""
    faults, offered, failed = [], Counter(), Counter()
    with comparison_on(caller) as call:
        for seed in seeds:
            report = call("compare", seed, seed % 4 == 0)
            faults += report["faults"]
            offered[report["kind"]] += report["offered"]
            failed[report["kind"]] += len(report["failed"])
            for line in (*report["faults"], *(f"seed {seed}: {error}" for error in report["failed"][:1])):
                print(line)
    print(f"{len(seeds)} jobs, {len(faults)} faults; tasks offered: {dict(offered)}; not completed: {dict(failed)}")
    return faults, 1 - failed.total() / offered.total()


@from_each_side
@pytest.mark.parametrize(
    "seeds", [range(18), pytest.param(range(200), marks=[pytest.mark.long, pytest.mark.very_long])], ids=["few", "all"]
)
def test_jobs_equal_the_loop(pair, order, seeds):
    faults, completed = compare(pair[::order][0], seeds)
    assert not faults, "\n\n".join(faults)
    assert completed >= 0.8


@from_each_side
@pytest.mark.parametrize(
    ("kind", "seed"),
    [
        pytest.param(kind, seed, marks=[pytest.mark.long] * ((kind, seed) != ("script", 0)))
        for kind in ("script", "each", "map")
        for seed in range(4)
    ],
)
def test_jobs_that_end_on_the_other_system_are_delivered(pair, order, kind, seed):
    caller, other = pair[::order]
    with comparison_on(caller) as call:
        job = call("detach", seed, kind)
        wait_for(lambda: other.job(job), "the standby knows the job", *pair)
        caller.run_ok("down")
        caller.stop()
        try:
            wait_for(lambda: other.job(job).get("state") in (*ENDED, "held"), "it has ended", other)
            view = other.job(job)
        finally:
            caller.up(*OPTIONS)
            wait_until_owned(pair)
        print(f"{kind} {seed} from {caller.name}: {view['state']} {view['held_question']}")
        assert view["leader"] == other.name
        assert view["state"] == "completed" or any(reason in view["held_question"] for reason in MUST_WAIT), view

        def is_delivered():
            view = caller.job(job)
            return view.get("state") in ENDED and not (view["is_arriving"] or view["undelivered"])

        wait_for(is_delivered, "it is delivered", *pair)
        faults = call("compare_delivered")
    assert not faults, "\n\n".join(faults)


@pytest.mark.long
def test_the_comparison_finds_the_faults_of_8f16272(tmp_path):
    code = Release(FOLDER / "8f16272").unpack(tmp_path)
    with mixed_mesh(code) as pair:
        assert [bool(compare(caller, range(27))[0]) for caller in pair] == [True, True]
