"""A standby without any programs continues with those that the first runs have used."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import raise_flag, wait_for_flag
from tests.jobs.job_kinds import OwnProgram, read_files
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh

PROGRAM = """
import pathlib, sys, time, json
time.sleep(0.6)
source = pathlib.Path(sys.argv[1])
factor = json.loads((pathlib.Path.home() / ".config/factor").read_text())
if source.name == "19":
    factor = int((pathlib.Path.home() / "erar"[::-1]).read_text())
(source.parent.parent / "out" / source.name).write_text(f"{factor * int(source.read_text())}\\n")
"""


@pytest.mark.long
def test_bare_standby_gets_programs_and_settings():
    with desk_of(2, *OPTIONS) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        shell = mesh.shell()
        (shell.folder / "scale.py").write_text(PROGRAM)
        shell("cd; mkdir -p data out .config; for n in {10..25}; do echo $n > data/$n; done")
        shell("echo 2 > ~/.config/factor; echo 100 > ~/rare")
        job, messages = mesh.start_midway(shell, "each --detach 'python scale.py {} && echo {/} >> log' ::: ~/data/*")
        assert "may be switched off" in messages and "installed" not in messages
        mesh.switch_off()
        question = mesh.wait_for_state(job, "held", mesh.box)["held_question"]
        assert "1 item waits for d0" in question and f"needs {desk.home}/rare" in question
        mesh.switch_on()
        mesh.wait_for_delivery(job)
        assert shell("cat ~/out/*").stdout.split() == [str(n * (100 if n == 19 else 2)) for n in range(10, 26)]
        assert shell("sort log").stdout.split() == list(map(str, range(10, 26)))


@pytest.mark.long
@pytest.mark.parametrize(
    ("is_bare", "late"), [(True, "gzip -k {}"), (False, "g$(echo z)ip -k {}")], ids=["named", "installed"]
)
def test_a_program_that_no_run_has_reached_yet(is_bare, late):
    with desk_of(2, *OPTIONS, prepare=lambda desk: desk.configure(desk.devices[1], is_bare=is_bare)) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        shell = mesh.shell()
        waiting = wait_for_flag("late")
        submitted = shell(f"echo a > a; echo b > b; each --detach '{waiting}; {late}' ::: a b")
        assert ("may be switched off" if is_bare else "keep this device on") in submitted.stderr
        mesh.switch_off()
        job = submitted.stdout.strip()
        with raise_flag(mesh.box, "late"):
            view = mesh.wait(job, lambda view: view["state"] in ("held", "completed"), mesh.box)
        assert view["state"] == "completed", view["held_question"]
        mesh.switch_on()
        mesh.wait_for_delivery(job)
        assert shell("zcat a.gz b.gz").stdout == "a\nb\n"


@pytest.mark.long
@pytest.mark.parametrize("command", ["perl t.pl", "./own.sh"], ids=["whole", "single files"])
def test_a_scheduled_job_uses_the_installation_of_its_standby(command):
    with desk_of(2, *OPTIONS, prepare=lambda desk: desk.configure(desk.devices[1], is_bare=False)) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        shell = mesh.shell()
        (shell.folder / "t.pl").write_text('print `uname`, -e "/var/lib/dpkg/status" ? "" : "", @ARGV')
        # Its file outside the folder rules out a copy, and nothing names `rev`.
        (shell.folder / "own.sh").write_text("#!/bin/sh\necho ~/word | xargs $(echo ver | tr ver rev)")
        desk.give()
        shell("echo abc > ~/word; chmod +x own.sh")
        submitted = shell(f"each --detach {TOMORROW} '{command} {{}} > {{}}.out' ::: a")
        assert "may be switched off" in submitted.stderr
        mesh.switch_off()
        with mesh.client(mesh.box) as client:
            client.resume_job(job := submitted.stdout.strip())
        view = mesh.wait(job, lambda view: view["state"] in ("held", "completed"), mesh.box)
        assert view["state"] == "completed", view["held_question"]
        mesh.switch_on()
        mesh.wait_for_delivery(job)
        assert shell("cat a.out").stdout == shell(f"{command} a").stdout


@pytest.mark.long
def test_jobs_without_any_run_on_the_submitter(tmp_path):
    """Each job that allows switching off ends on a standby without programs, and the others name what is missing."""
    kind = OwnProgram(tmp_path, 2)
    with desk_of(2, *OPTIONS) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        shells = wrapped, scripted, queued = mesh.shell(), mesh.shell(), mesh.shell()
        for shell in shells:
            kind.place(shell.folder)
        kind.install(desk.home)
        (desk.home / "grade.wit").write_text(
            'Job:Grade() { Grid.ForEach(path in Files.Glob("in/*")) => Program.Run("~/bin/grade {} {}.out", path); }'
        )
        (desk.home / "bin/wrap").write_text('#!/usr/bin/env sh\nexec grade "$1" "$1.out"\n')
        (desk.home / "bin/wrap").chmod(0o755)
        desk.give()
        advice = wrapped(f"each --detach {TOMORROW} perl -c ::: in/*").stderr
        assert "`perl`" in advice and "keep this device on" in advice and "switched off" not in advice
        later = [
            wrapped("LC_ALL=C.UTF-8 " + kind.submit("wrapped", TOMORROW, run="nice wrap {}")),
            scripted(f"meshwit run ~/grade.wit {TOMORROW}"),
        ]
        blocking = queued("each --detach sleep ::: 600 600 600").stdout.strip()
        submitted = [*later, queued(kind.submit("queued"))]
        assert all("may be switched off" in command.stderr for command in submitted), submitted
        jobs = [command.stdout.strip() for command in submitted]
        assert mesh.laptop.job(jobs[-1])["done"] == 0
        mesh.switch_off()
        mesh.wait(blocking, lambda view: view["leader"] == "d1" and view["has_tasks"], mesh.box)
        with mesh.client(mesh.box) as client:
            client.cancel_job(blocking)
            for job in jobs[:2]:
                client.resume_job(job)
        for job in jobs:
            view = mesh.wait(job, lambda view: view["state"] in ("held", "completed"), mesh.box)
            assert view["state"] == "completed", view["held_question"]
        mesh.switch_on()
        for job, shell in zip(jobs, shells, strict=True):
            mesh.wait_for_delivery(job)
            assert read_files(shell.folder) == kind.inputs | kind.outputs


@pytest.mark.long
@pytest.mark.parametrize(
    "run",
    [
        "ls -l {} | wc -l",
        "id -un 0; id -un 54321 2> /dev/null || echo unknown; cat {}",
        "cat ~/tables/head ~/data/{}/deep/part",
        "grep -rh . ~/data/{} | sort -T /tmp",
        "cp -v {} ~/tables/{}.new; rm ~/tables/{}.new; mkdir -v ~/data/$(cat {})2; rmdir ~/data/$(cat {})2",
    ],
    ids=["owner", "unknown_user", "second_outside_file", "outside_folder", "outside_outputs"],
)
def test_a_scheduled_job_has_what_no_run_has_used(run, monkeypatch):
    monkeypatch.delenv("SHELL", raising=False)
    with desk_of(2, *OPTIONS) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        shell = mesh.shell()
        shell("mkdir ~/tables; echo head > ~/tables/head")
        shell("for n in a b; do mkdir -p ~/data/$n/deep; echo $n | tee $n > ~/data/$n/deep/part; done")
        expected = "".join(shell(run.replace("{}", name)).stdout for name in "ab")
        submitted = shell(f"each --detach {TOMORROW} '({run}) > {{}}.out' ::: a b")
        assert "may be switched off" in submitted.stderr
        job = submitted.stdout.strip()
        mesh.switch_off()
        with mesh.client(mesh.box) as client:
            client.resume_job(job)
        view = mesh.wait(job, lambda view: view["state"] in ("held", "completed"), mesh.box)
        assert view["state"] == "completed", view["held_question"]
        mesh.switch_on()
        mesh.wait_for_delivery(job)
        assert shell("cat a.out b.out").stdout == expected
