"""Commands that borrow from real peers of other meshes."""

import json
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest
from PIL import Image
from playwright.sync_api import expect

from meshwit.plugins.blender.installations import call_blender, close_blender
from tests.exchange.meshes import paired_sites, sites_with_board
from tests.mesh.devices import wait_for
from tests.mesh.gallery import CHROMIUM, browser_on, open_page
from tests.mesh.test_studio_page import PATIENCE, take_screenshots
from tests.netlab import require_netlab
from tests.sandboxes import sandbox_of

pytestmark = pytest.mark.long
COUNT, FRAMES = 60, 48
INPUTS = [f"{number}.in" for number in range(COUNT)]
SCRIPT = """Job:Main() {
    MapCollection:rows = Grid.ForEach(file in Files.Glob("*.in")) => Program.Run("sh work.sh {} {.}.out", file);
}"""


def start(site, folder, *words):
    return site.popen(
        [sys.executable, "-m", "meshwit", *words],
        env=site.environment | {"PASSWORD": "secret"},
        cwd=folder,
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def finish(process, code=0):
    out, err = process.communicate(timeout=600)
    assert process.returncode == code, err
    return out, err


def credit(site):
    with site.api() as api:
        return api.call("credit", object)


def counts(report):
    """The borrowed and the verified items in a report."""
    found = re.findall(r"borrowed (\d+) items? from .*; (\d+) verified", report)
    assert found, report
    return [sum(map(int, column)) for column in zip(*found, strict=True)]


@pytest.fixture(scope="module")
def partners(tmp_path_factory):
    require_netlab()
    sandbox_of("")
    with paired_sites(tmp_path_factory.mktemp("partners")) as (borrower, lender):
        lender.run_ok("lend", "--when", "always", "--kinds", "programs")
        yield borrower, lender


def prepare(folder, on_lender="! printenv PASSWORD"):
    """A program that copies a file, slowly at home."""
    (folder / "work.sh").write_text(f'cp $1 $2; if [ "$MESHWIT_IN_SANDBOX" ]; then {on_lender}; else sleep 0.3; fi\n')
    for name in INPUTS:
        (folder / name).write_text(name)
    (folder / ".env").write_text("hidden")
    (folder / "job.wit").write_text(SCRIPT)


def outputs(folder):
    return [(folder / name).with_suffix(".out").read_text() for name in INPUTS]


def each(site, folder, *options):
    return finish(start(site, folder, "each", "--borrow", *options, "sh work.sh {} {.}.out", ":::", *INPUTS))


@pytest.mark.main_path
def test_each_borrows_and_both_meshes_get_the_receipt(partners, tmp_path):
    prepare(tmp_path)
    plan, _ = each(partners[0], tmp_path, "--plan")
    assert re.findall(r"^  (.+)", plan, re.MULTILINE) == sorted([*INPUTS, "job.wit", "work.sh"])
    assert not list(tmp_path.glob("*.out"))
    before = sum(one["lent_items"] for one in credit(partners[1]))
    _, report = each(partners[0], tmp_path)
    borrowed, verified = counts(report)
    assert "can read and keep" in report and 2 <= verified < borrowed and outputs(tmp_path) == INPUTS
    for site, field in zip(partners, ("borrowed_items", "lent_items"), strict=True):
        wait_for(lambda: [one[field] for one in credit(site)] == [before + borrowed], field, site)  # noqa: B023


@pytest.mark.parametrize("log", [None, "", "earlier\n"])
def test_a_program_with_a_cache_and_a_log_is_not_held_against_its_lender(partners, tmp_path, log):
    prepare(tmp_path)
    with (tmp_path / "work.sh").open("a") as script:
        script.write("perl keep.pl $1")
    (tmp_path / "keep.pl").write_text("""mkdir "$ENV{HOME}/.cache";
        for ("run.log", "$ENV{HOME}/.tool.log", "$ENV{HOME}/.cache/@ARGV") { open F, ">>$_"; print F "@ARGV\\n" }""")
    if log is not None:
        (tmp_path / "run.log").write_text(log)
    _, report = each(partners[0], tmp_path)
    borrowed, verified = counts(report)
    assert "differs" not in report and verified < borrowed and ".tool.log" in report, report
    explained, _ = finish(start(partners[0], tmp_path, "explain"))
    assert sum(map(int, re.findall(r"(\d+) attempts? ", explained))) < 4, explained  # the first may write a header
    assert sorted((tmp_path / "run.log").read_text().split()) == sorted(INPUTS + (log or "").split())
    assert outputs(tmp_path) == INPUTS


def test_a_script_borrows_from_the_dashboard(partners, tmp_path):
    if not Path(CHROMIUM).exists():
        pytest.skip("needs Chromium")
    (work := tmp_path / "work").mkdir()
    prepare(work)
    with browser_on(partners[0], tmp_path) as browser:
        page = open_page(browser, partners[0], "#/start")
        page.get_by_label("Script", exact=True).fill(SCRIPT)
        page.get_by_label("Working folder").fill(str(work))
        page.get_by_label("Borrow from other meshes").select_option("sample")
        expect(page.get_by_text("can read and keep")).to_be_visible(**PATIENCE)
        page.get_by_role("button", name="Plan").click()
        expect(page.locator(".plan")).to_contain_text(f"{COUNT + 2} files would leave the mesh", **PATIENCE)
        take_screenshots(page, tmp_path / "start")
        page.get_by_role("button", name="Start").click()
        expect(page.get_by_role("region", name="Borrowed work").locator("tbody tr")).to_have_count(1, **PATIENCE)
        take_screenshots(page, tmp_path / "job")
        page.get_by_role("link", name="People").click()
        expect(page.get_by_role("region", name="Balances").locator("tbody tr")).to_have_count(1, **PATIENCE)
        take_screenshots(page, tmp_path / "people")
    assert outputs(work) == INPUTS


def test_attack_planted_file_drops_lender_and_recomputes(partners, tmp_path):
    borrower = partners[0]
    prepare(tmp_path, "case $1 in ?7.in) echo > conftest.py;; esac")
    outcome, report = finish(start(borrower, tmp_path, "run", "job.wit", "--borrow", "--json"))
    assert "has left this job" in report and "'conftest.py' is extra" in report, report
    [total] = json.loads(outcome)["borrowed"]
    assert not total["blocked"] and total["discarded"] == total["items"] - total["verified"] > 0
    assert outputs(tmp_path) == INPUTS and not (tmp_path / "conftest.py").exists()
    assert "differs" not in borrower.run_ok("exchange")


@pytest.mark.parametrize("on_lender", ["true", "echo wrong > $2"])
def test_files_are_checked_although_the_printed_time_varies(partners, tmp_path, on_lender):
    prepare(tmp_path, on_lender)
    with (tmp_path / "work.sh").open("a") as script:
        script.write("echo took $(date +%N) ns\n")
    _, report = each(partners[0], tmp_path)
    assert outputs(tmp_path) == INPUTS
    if on_lender == "true":
        assert counts(report)[0] > counts(report)[1] > 0 and "varies between runs in this mesh: stdout" in report
    else:
        assert "has left this job" in report and "'wrong" in report


@pytest.mark.parametrize("options", [(), ("--keep-unchecked",)])
def test_random_files_of_a_lender_are_kept_only_on_request(partners, tmp_path, options):
    prepare(tmp_path, "echo lender >> $2")
    with (tmp_path / "work.sh").open("a") as script:
        script.write("date +%N >> $2; echo done\n")
    _, report = each(partners[0], tmp_path, *options)
    if options:  # what is printed still had to match
        assert any("lender" in text for text in outputs(tmp_path)) and "not checked" in report
    else:
        assert not any("lender" in text for text in outputs(tmp_path)) and "--keep-unchecked" in report


def test_videos_are_borrowed_from_a_device_with_other_cores(partners, tmp_path):
    ffmpeg = shutil.which("ffmpeg") or pytest.skip("needs ffmpeg")
    source = ["-f", "lavfi", "-i", "testsrc2=s=640x360", "-f", "lavfi", "-i", "sine", "-t", "1", "-pix_fmt", "yuv420p"]
    subprocess.run([ffmpeg, "-v", "error", *source, tmp_path / "0.mov"], check=True)
    clips = ["0.mov", *(shutil.copy(tmp_path / "0.mov", tmp_path / f"{at}.mov").name for at in range(1, 40))]
    partners[1].run_ok("lend", "--cores", "1")
    try:
        command = ["each", "--borrow", "ffmpeg", "-i", "{}", "-crf", "28", "{.}.mp4", ":::", *clips]
        _, report = finish(start(partners[0], tmp_path, *command))
    finally:
        partners[1].run_ok("lend", "--cores", str(psutil.cpu_count()))
    assert counts(report)[0] > counts(report)[1] > 0 and "discarded" not in report
    assert len(list(tmp_path.glob("*.mp4"))) == len(clips)


def test_borrowed_files_arrive_early_and_count_on_arrival(partners, tmp_path):
    prepare(tmp_path, "sleep 0.3")
    command = ["each", "--borrow", "--title", "batches", "sh work.sh 0.in {}.out", ":::", *map(str, range(2000))]
    process = start(partners[0], tmp_path, *command)

    def job():
        return next((job for job in partners[0].get("jobs") if job["title"] == "batches"), {"peers": {}})

    try:
        wait_for(lambda: job()["peers"].keys() - {partners[0].name}, "a borrowed result counts", patience_s=120)
        done = job()["done"]
        assert done < 1000
        wait_for(lambda: len(list(tmp_path.glob("*.out"))) >= done, "all that counts is written")
    finally:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)


def test_each_fails_on_late_lender_mismatch(partners, tmp_path):
    prepare(tmp_path, "sleep 0.2; if [ ${2%.out} -gt 100 ]; then echo wrong > $2; fi")
    command = ["each", "--borrow", "sh work.sh 0.in {}.out", ":::", *map(str, range(400))]
    process = start(partners[0], tmp_path, *command)
    _, report = process.communicate(timeout=600)
    assert process.returncode and "already used" in report, report


def test_a_job_says_why_it_does_not_use_a_lender(partners, tmp_path):
    prepare(tmp_path)
    partners[1].run_ok("lend", "--kinds", "activities")
    try:
        _, report = each(partners[0], tmp_path)
    finally:
        partners[1].run_ok("lend", "--kinds", "programs")
    assert "does not lend for programs" in report and "no borrowed results were used" in report


def test_borrowed_render_survives_board_and_lender_loss(tmp_path, monkeypatch):
    require_netlab()
    sandbox_of("")
    monkeypatch.setenv("MESHWIT_BLENDER", blender := shutil.which("blender") or pytest.skip("needs Blender"))
    scene = str(tmp_path / "a.blend")
    call_blender(None, "demo.build_demo_scene", path=scene, frames=FRAMES, width=64, height=36, samples=8)
    close_blender()
    with sites_with_board(tmp_path, lenders=2, blender=blender) as (board, borrower, *lenders):

        def borrowed():
            jobs = [job for job in borrower.get("jobs") if job["title"] == "borrowed"]
            return sum(job["unverified"] for job in jobs)  # none is released while nothing renders at home

        for lender in lenders:
            lender.run_ok("lend", "--when", "always", "--to", "anybody", "--kinds", "blender")
        finish(start(borrower, tmp_path, "render", scene, "--out", "home"))
        assert not any(credit(lender) for lender in lenders)
        at_home = [one for one in psutil.Process(borrower.peer.pid).children(recursive=True) if "blender" in one.name()]
        assert at_home
        with ExitStack() as stack:  # the job cannot end while its own Blender is stopped
            for process in at_home:
                process.suspend()
                stack.callback(subprocess.run, ["sh", "-c", f"kill -CONT {process.pid}"])
            render = start(borrower, tmp_path, "render", scene, "--out", "mixed", "--borrow", "--title", "borrowed")
            for victim, after in ((lenders[0], FRAMES // 6), (board, FRAMES // 2 + 2)):
                wait_for(lambda: borrowed() >= after, "borrowed frames", patience_s=300)  # noqa: B023
                assert render.poll() is None
                victim.kill()
        _, report = finish(render)
        log = borrower.run_ok("logs", "borrowed")
    assert counts(report)[0] >= FRAMES // 2 and "discarded" not in report and "checked" not in report
    assert "has left" in log and "cannot be reached" in log
    frames = list((tmp_path / "home").glob("*.png"))
    assert len(frames) == FRAMES
    for frame in frames:
        with Image.open(frame) as expected, Image.open(tmp_path / "mixed" / frame.name) as mixed:
            assert expected.tobytes() == mixed.tobytes()
