"""`meshwit each` works between today's code and the first release that had it, in both directions."""

import pytest

from tests.accounts import NO_RECALL
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices
from tests.released.releases import FOLDER, TODAY, Release, environment

pytestmark = pytest.mark.long


@pytest.fixture(scope="module", params=["caller", "worker", "caller's peer"])
def mixed(request, tmp_path_factory):
    """A shell on the first of two devices, and which part is of the release."""
    require_netlab()
    folder = tmp_path_factory.mktemp("mixed")
    code = Release(FOLDER / "016adeb").unpack(folder / "code")

    def install(made):
        made[request.param == "worker"].variables |= environment(code)

    with own_devices(2, folder, prepare=install, variables=NO_RECALL) as made:
        if request.param == "caller's peer":  # it was started before the upgrade
            made[0].variables |= environment(TODAY)
        yield Shell(folder / "work", made[0]), request.param


def test_files_travel_both_ways(mixed):
    shell, _ = mixed
    shell("mkdir a; cd a; mkdir out; echo first > log; for n in {1..8}; do seq $n 200000 > $n.txt; done")
    line = "sleep 0.4; head -1 {} >> log; wc -l < {} > {.}.count; mv {} out/"
    done = shell(f"cd a; each '{line}' ::: *.txt; sort log | xargs; cat *.count out/*.txt | wc -l")
    assert done.stdout == f"1 2 3 4 5 6 7 8 first\n{8 + sum(200001 - n for n in range(1, 9))}\n"
    assert " on d1" in done.stderr and " on d0" in done.stderr


def test_inputs_survive_a_move_out_of_the_copy(mixed):
    shell, old = mixed
    only_today = "--requires 'not home'" if old == "caller" else ""
    shell("mkdir -p b/c/d; cd b/c/d; touch {1..6}.txt")
    move = "to=$(echo __/__/kept | tr _ .); mkdir -p $to; sleep 0.4; mv {} $to"
    shell(f"cd b/c/d; each {only_today} '{move}' ::: *.txt", 6 if only_today else 0)
    assert len(list(shell.folder.glob("b/c/d/*.txt" if only_today else "b/kept/*.txt"))) == 6


@pytest.mark.parametrize("mixed", ["worker"], indirect=True)
def test_a_released_worker_runs_uncached(mixed):
    shell, _ = mixed
    line = "each --cache --requires 'not home' cat ::: in"
    assert shell(f"mkdir c; cd c; for n in 1 2; do echo $n > in; {line}; done").stdout == "1\n2\n"
    step = 'Grid.ForEach(name in ["in"]) => Program.Run("cp {} out", name)'
    (shell.folder / "c/copy.wit").write_text(f"Job:Main() {{ MapCollection:runs = {step}; }}")
    assert shell("cd c; meshwit run --requires 'not home' copy.wit >&2 && cat out").stdout == "2\n"
    step = 'Grid.ForEach(n in [1, 2, 3, 4, 5, 6]) => Program.Run("sleep 0.5; touch {}.out", n, cache: true)'
    (shell.folder / "c/cached.wit").write_text(f"Job:Main() {{ MapCollection:runs = {step}; }}")
    done = shell("cd c; meshwit run cached.wit >&2 && ls ?.out")
    assert len(done.stdout.split()) == 6 and "TypeError" not in done.stderr and "d1 was left out" in done.stderr


@pytest.mark.parametrize("mixed", ["worker", "caller's peer"], indirect=True)
def test_a_released_peer_never_takes_the_callers_absolute_paths_for_its_own(mixed):
    shell, _ = mixed
    shell("mkdir -p d/job d/out; cd d/job; touch {1..6}.txt")
    shell(
        "cd d/job; each 'sleep 0.4; cat {} 2>/dev/null || echo absent; echo {#} > ../out/{/}' ::: \"$PWD\"/*.txt > log"
    )
    assert shell("cat d/job/log d/out/*").stdout.split() == list("123456")
