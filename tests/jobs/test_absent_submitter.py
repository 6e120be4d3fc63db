"""What a job over a folder does while its submitter is away, and what arrives afterwards."""

import json
import signal
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.jobs.job_kinds import read_files
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.mesh.devices import wait_for
from tests.mesh.gallery import CHROMIUM, browser_on, open_page
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, adopt, separate_hosts

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def mesh():
    require_netlab()
    with separate_hosts(2, *OPTIONS) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


def start_without_laptop(mesh, job):
    mesh.switch_off()
    with mesh.client(mesh.box) as client:
        client.resume_job(job)


def test_items_needing_submitter_are_listed_as_waiting(mesh):
    shell = mesh.shell()
    shell("for n in a b c; do echo $n > $n.txt; done; echo b.txt > .meshwitignore; echo far > ../outside")
    (shell.folder / "up.wit").write_text(
        'Job:Up() { Grid.ForEach(path in Files.Glob("*.txt"), ProcessingOptions(OnError: "Skip"))'
        ' => Files.WriteText(path + ".up", Text.Upper(Files.ReadText(path))); }'
    )
    script = shell(f"meshwit run up.wit {TOMORROW}").stdout.strip()
    line = f"each --detach {TOMORROW} 'cat {{}} > {{/}}.copy || true' ::: *.txt ../outside"
    submitted = shell(line)
    assert "b.txt" in submitted.stderr and "switched off" not in submitted.stderr
    each = submitted.stdout.strip()
    start_without_laptop(mesh, script)
    with mesh.client(mesh.box) as client:
        client.resume_job(each)
    for job, done in (script, 2), (each, 3):
        view = mesh.wait_for_state(job, "held", mesh.box)
        assert "1 item waits for d0" in view["held_question"] and "needs b.txt" in view["held_question"]
        assert view["done"] == done
    mesh.switch_on()
    mesh.wait_for_delivery(script)
    mesh.wait_for_delivery(each)
    assert shell("cat *.up *.copy").stdout.split() == ["A", "B", "C", "a", "b", "c", "far"]


@pytest.mark.skipif(not Path(CHROMIUM).exists(), reason="needs Chromium")
def test_the_dashboard_shows_a_held_job_as_waiting(mesh, tmp_path):
    shell = mesh.shell()
    line = f"echo a > a; echo a > .meshwitignore; each --detach --title copying {TOMORROW} 'cat {{}} > b' ::: a"
    start_without_laptop(mesh, job := shell(line).stdout.strip())
    mesh.wait_for_state(job, "held", mesh.box)
    with browser_on(mesh.box, tmp_path) as browser:
        page = open_page(browser, mesh.box)
        page.locator("section", has=page.get_by_role("heading", name="Waiting")).get_by_text("copying").click()
        expect(page.locator(".command")).to_have_text(f"cat {{}} > b in {shell.folder}", timeout=60_000)
    mesh.switch_on()
    mesh.wait_for_delivery(job)


def test_concurrent_user_edits_are_kept(mesh):
    shell = mesh.shell()
    shell("for n in a b c d; do echo $n > $n; done; echo old > d.out; echo m > m")
    line = "'if [ {} = m ]; then mv m moved; else cat {} > {}.out; rm {}; fi; printenv TOKEN' ::: a b c d m"
    job = shell(f"TOKEN=s3cr3t-value each --detach {TOMORROW} --joblog jobs.log {line}").stdout.strip()
    start_without_laptop(mesh, job)
    mesh.wait_for_state(job, "completed", mesh.box)
    shell("echo mine > a.out; echo edited > b")
    inode = (shell.folder / "m").stat().st_ino
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    files = read_files(shell.folder)
    assert len(files.pop("jobs.log").splitlines()) == 6 and (shell.folder / "moved").stat().st_ino == inode
    expected = {"a.out": "mine", f"a.conflict-{job[:6]}.out": "a", "b": "edited", "b.out": "b", "c.out": "c"}
    assert {name: data.decode().strip() for name, data in files.items()} == expected | {"d.out": "d", "moved": "m"}
    result = shell(f"meshwit result {job}")
    assert result.stdout == "s3cr3t-value\n" * 5 and "a.out changed" in result.stderr and "not deleted" in result.stderr
    assert shell(f"meshwit undo {job} >&2; cat c d.out m").stdout.split() == ["c", "old", "m"]


def test_a_later_job_sees_the_outputs_of_an_earlier_one(mesh):
    shell = mesh.shell()
    shell("echo 0 > total; echo start > log")
    adding = "'n=$(cat total); echo $((n + {})) > total; echo {} >> log'"
    first = shell(f"each --detach {TOMORROW} {adding} ::: 1 2 3 4").stdout.strip()
    second = shell(f"echo 100 | each --detach --after {first} {adding}")
    assert "may be switched off" in second.stderr
    start_without_laptop(mesh, first)
    mesh.wait_for_state(second.stdout.strip(), "completed", mesh.box)
    mesh.switch_on()
    mesh.wait_for_delivery(second.stdout.strip())
    assert read_files(shell.folder) == {"total": b"110\n", "log": [b"1", b"100", b"2", b"3", b"4", b"start"]}


def test_runs_on_both_sides_of_a_partition_count_once(mesh):
    shell = mesh.shell()
    shell("echo 0 > total")
    line = "each --detach 'n=$(cat total); sleep 0.7; echo $((n + {})) > total; echo {} >> log' ::: $(seq 40)"
    job, _ = mesh.start_midway(shell, line)
    mesh.laptop.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", "pfifo", "limit", "0"])
    before = mesh.laptop.job(job)["done"]
    mesh.wait(job, lambda view: view["done"] > before + 2)
    mesh.switch_off()
    mesh.laptop.host.run(["tc", "qdisc", "del", "dev", "eth0", "root"])
    mesh.wait_for_state(job, "completed", mesh.box)
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert read_files(shell.folder) == {"total": b"820\n", "log": sorted(b"%d" % n for n in range(1, 41))}


def test_attack_variables_are_in_no_record_or_blob(mesh):
    shell = mesh.shell()
    job = shell("TOKEN=0f9e8d7c-secret each --detach 'test -n \"$TOKEN\"; : {}' ::: 1 2 3").stdout.strip()
    mesh.wait_for_delivery(job)
    files = (file for device in mesh.devices for file in device.folder.rglob("*") if file.is_file())
    holding = [file for file in files if b"0f9e8d7c-secret" in file.read_bytes()]
    assert {(file.name, file.stat().st_mode & 0o777) for file in holding} == {("private.msgpack", 0o600)}


@pytest.mark.parametrize(
    "line",
    [
        "-k --tag 'echo {1}{2}; exit {2}' ::: a $'\\xff' ::: 0 3",
        "-j1 'cat last; echo {} > last' ::: 1 2 3 4",
        "-j1 --halt soon,fail=1 'touch {}; exit {}' ::: 0 7 00",
        "-j1 --halt now,success=1 'touch {}; exit {}' ::: 1 0 2",
        "-k --retries 3 'echo >> {}; test $(wc -l < {}) = {}' ::: 2 5",
        "-k --timeout 1 'sleep {}; echo {}' ::: 0 60",
        "-k -N2 --results res 'echo {#} {}' ::: a b c",
        "-k echo :::",
    ],
)
def test_detached_runs_equal_attached_ones(mesh, line):
    attached, detached = mesh.shell(), mesh.shell()
    expected = attached(f"echo 0 > last; each {line}", None)
    got = detached(f"echo 0 > last; meshwit result --wait $(each --detach {line})", expected.returncode)
    assert (got.stdout, detached.files()) == (expected.stdout, attached.files())


def test_studies_and_job_logs_do_not_replace_each_other(mesh):
    shell = mesh.shell()
    shell("echo yesterday > jobs.log")
    line = f"each --detach {TOMORROW} --joblog jobs.log --grid n=VALUES --collect 'twice=(.+)' 'expr 2 \\* {{n}}'"
    jobs = [shell(line.replace("VALUES", values)).stdout.strip() for values in ("1,2", "3,4")]
    assert shell("cat jobs.log").stdout == "yesterday\n"
    shell(f"meshwit resume {jobs[0]} && meshwit resume {jobs[1]}")
    assert shell("cut -d, -f3 results.csv results-2.csv").stdout.split() == ["twice", "2", "4", "twice", "6", "8"]
    assert shell("cat jobs*.log | wc -l").stdout == "6\n"


def test_repeating_job_reads_current_files(mesh):
    shell = mesh.shell()
    line = """each --every day --at "$(date -d +15sec "+%F %T")" --joblog jobs.log cp {} copy ::: a"""
    plan = shell(f"echo old > a; {line}; echo new > a").stdout.strip()
    wait_for(lambda: b"cp a copy" in read_files(shell.folder).get("jobs.log", b""), "the first run", *mesh.devices)
    assert shell("cat copy").stdout == "new\n" and mesh.laptop.job(plan)["state"] == "scheduled"


def test_a_receipt_that_missed_the_bulletin_is_posted_again(mesh):
    job = mesh.shell()("each --detach touch ::: a").stdout.strip()
    mesh.wait_for_delivery(job)
    mesh.switch_off(*mesh.devices)
    for device in mesh.devices:
        for file in device.home.glob("peers/*/bulletin.sqlite*"):
            file.unlink()
    mesh.switch_on()
    for device in mesh.devices:
        mesh.wait(job, lambda view: not view["undelivered"], device)


def test_a_failed_run_is_resumed(mesh):
    shell = mesh.shell()
    job = json.loads(shell("touch a c; each --detach --json 'cat {} && echo {} >> log' ::: a b c").stdout)["id"]
    runs = map(json.loads, shell(f"meshwit result --wait --json {job}", 1).stdout.splitlines())
    assert {run["run"]: run["exit_code"] for run in runs} == {1: 0, 2: 1, 3: 0}
    assert shell(f"touch b; meshwit resume {job}; sort log").stdout.split() == ["a", "b", "c"]


@pytest.mark.parametrize("start", ["exec each {} ::: $(seq 12)", "exec each {} < <(seq 12)"])
def test_an_attached_job_is_resumed_without_a_job_log(mesh, start):
    shell = mesh.shell()
    process = shell.start("export WORD=kept; " + start.format("'sleep 0.7; echo $WORD {} >> log'"))
    running = wait_for(
        lambda: [job for job in mesh.laptop.get("jobs") if job["state"] == "running" and job["done"] > 2], "runs"
    )
    process.send_signal(signal.SIGSTOP)
    mesh.switch_off()
    process.kill()
    shell.finish(process, None)
    mesh.switch_on()
    job = running[0]["id"]
    assert mesh.laptop.job(job)["state"] == "interrupted"
    shell(f"cd /; meshwit resume {job}")
    assert read_files(shell.folder) == {"log": sorted(b"kept %d" % n for n in range(1, 13))}
    assert [mesh.laptop.job(job)[field] for field in ("state", "done", "total")] == ["completed", 12, 12]


def test_attack_other_owner_gets_no_folder_or_variables(mesh):
    shell = mesh.shell()
    mesh.box.run_ok("mine", "--end")
    try:
        wait_for(lambda: not mesh.laptop.peers()["d1"]["own"], "two owners")
        shell("echo 5a4b3c-private > notes")
        line = "TOKEN=5a4b3c-private each --detach {} 'sleep 3; cp {{}} copy' ::: notes"
        now, later = shell(line.format("")), shell(line.format(TOMORROW))
        assert "d1: is not marked as yours" in later.stderr and "keep this device on" in later.stderr
        mesh.wait_for_delivery(job := now.stdout.strip())
        assert mesh.shell_on_box()(f"meshwit result {job} --out taken", None).returncode
        files = (file for file in mesh.box.folder.rglob("*") if file.is_file())
        assert not [file for file in files if b"5a4b3c-private" in file.read_bytes()]
    finally:
        adopt(mesh.laptop, mesh.box)
