"""Each kind of job in each state, on the dashboard of another device. Screenshots remain in the test's folder."""

import re
import shutil
import sys
import time
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.accounts import COPIES
from tests.jobs.hooked_blender import hooked_studio, make_shot
from tests.jobs.item_requests import await_job
from tests.mesh.gallery import CHROMIUM, browser_on, open_page
from tests.plugins.blender_scenes import real_blender
from tests.programs.hosts import Shell

__all__ = ["real_blender"]
pytestmark = pytest.mark.long
PATIENCE = {"timeout": 60_000}
INTERNAL = re.compile(
    r"Program\.(Execute|RunInput)|(Python|Render)\.[A-Z]|line 0|runs_code|answers_calls|<blob|undefined|\bnull\b|NaN"
)
GENERATED = re.compile(r"Job:|Grid\.|\.wit\b|\bshots\b|\(line \d|<script>")
WORK = """#!/bin/sh
echo preparing $1
while [ -e $(echo {orders}%hold-$1 | tr % '\\057') ]; do sleep 0.1; done
"""
SCRIPT = """Job:Sweep() {
    MapCollection:rows = Grid.ForEach(angle in Int.Range(101, 105), ProcessingOptions(OnError: "Skip"))
        => Program.Run("./work {}", angle);
}"""
PYTHON = """
import subprocess, sys, meshwit
def fit(seed):
    subprocess.run(["sh", "-c", {work!r}, "work", str(seed)])
results = meshwit.map(fit, range(101, 105), **eval(sys.argv[1]))
sys.argv[2:] and list(results)
"""
LINES = {
    "script": "meshwit run sweep.wit --title {title} {options}",
    "render": "meshwit render shot.blend --title {title} {options}",
    "each": "each --detach --title {title} {options} ./work ::: 101 102 103 104",
    "map": f"{sys.executable} fit.py \"dict(name='{{title}}', {{keywords}})\"",
    "attached-each": "each --title {title} ./work ::: 101 102 103 104",
    "attached-map": f"cp fit.py {{title}}; {sys.executable} {{title}} 'dict()' wait",
}


@pytest.fixture(scope="module")
def studio(real_blender, tmp_path_factory):
    if not Path(CHROMIUM).exists():
        pytest.skip("needs Chromium")
    with hooked_studio() as (work, orders, made), browser_on(made[1], tmp_path_factory.mktemp("browser")) as browser:
        yield work, orders, made, open_page(browser, made[1])


class Visit:
    """One kind's folder on the first device, and the page on the second."""

    def __init__(self, studio, kind, pictures):
        work, orders, (home, self.viewer), self.page = studio
        self.kind, self.pictures, self.shell, self.hold = kind, pictures, Shell(work / kind, home), orders / "hold-103"
        self.shell.variables |= COPIES  # a view would repeat the run that has waited for that file to go
        program = WORK.format(orders=str(orders).replace("/", "%"))
        for name, text in {"work": program, "sweep.wit": SCRIPT, "fit.py": PYTHON.format(work=program)}.items():
            (self.shell.folder / name).write_text(text)
        (self.shell.folder / "work").chmod(0o755)
        self.rows = self.page.get_by_role("region", name="Item table").locator("tbody tr")
        self.row = self.rows.filter(has=self.page.locator("code", has_text="103"))

    def submit(self, title, **options):
        flags = " ".join(f"--{name} '{value}'" for name, value in options.items())
        process = self.shell.start(LINES[self.kind].format(title=title, options=flags, keywords=f"**{options}"))
        if options:
            self.shell.finish(process)
        self.job = await_job(self.viewer, title)
        self.go(f"jobs/{self.job}", title)
        return process

    def go(self, place, text):
        self.page.evaluate("place => { location.hash = place }", f"#/{place}")
        expect(self.page.locator("h1" if "/" in place else "main")).to_contain_text(text, **PATIENCE)

    def await_state(self, state):
        expect(self.page.locator("h1 .state")).to_have_text(state, **PATIENCE)

    def look(self, name):
        for width in (390, 1100):
            self.page.set_viewport_size({"width": width, "height": 700})
            self.page.evaluate("() => new Promise((done) => { scrollTo(0, 0); setTimeout(done, 150); })")
            self.page.screenshot(path=self.pictures / f"{self.kind}-{name}-{width}.png", full_page=True)
            assert self.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), name
        text = self.page.locator("main").text_content()
        assert not INTERNAL.search(text) and not self.page.evaluate("window.broken"), text
        assert self.kind == "script" or not GENERATED.search(text.replace("sweep.wit", "")), text

    def look_at_lists(self, name, **texts):
        for place, text in texts.items():
            self.go(place, text)
            self.look(f"{place}-{name}")
        self.go(f"jobs/{self.job}", self.kind)

    def skip_the_stuck_item(self):
        self.row.get_by_role("button", name="Output").click()
        expect(self.page.locator(".watched")).to_contain_text("preparing 103", **PATIENCE)
        self.page.get_by_text("Scheduling details").click()
        self.look("running")
        self.look_at_lists("running", jobs="started ", queue="Priority", devices="Drain")
        expect(self.row).to_contain_text(re.compile(r"overdue.*d\d.*\d+ s.*Requeue"), **PATIENCE)
        expect(self.page.locator(".heading.job")).to_contain_text(re.compile(r"103.* is overdue"), **PATIENCE)
        if self.kind != "attached-map":
            expect(self.page.locator(".legend .unfinished")).to_be_visible(**PATIENCE)
        self.look("stuck")
        self.look_at_lists("stuck", jobs="is overdue")
        self.row.get_by_role("button", name="Skip").click()
        self.page.get_by_role("dialog").get_by_role("button", name="Skip").click()
        self.await_state("completed")
        expect(self.row).to_contain_text("skipped by d1", **PATIENCE)
        self.look("failed-item")
        self.hold.unlink()


@pytest.mark.parametrize("kind", ["script", "render", "each", "map"])
def test_a_stored_job(studio, kind, tmp_path):
    visit = Visit(studio, kind, tmp_path)
    if kind == "render":
        make_shot(visit.shell.folder, 104)
    visit.hold.touch()
    later = time.strftime("%H:%M", time.localtime(time.time() + 7200))
    visit.submit(kind, at=later)
    visit.await_state("scheduled")
    visit.look("scheduled")
    visit.look_at_lists("scheduled", jobs=f"Scheduled{kind}")
    visit.page.get_by_role("button", name="Start now").click()
    visit.skip_the_stuck_item()
    visit.row.get_by_role("button", name="Requeue").click()
    expect(visit.page.locator(".lead")).to_have_text(re.compile("^Completed(?!.*failed)"), **PATIENCE)
    expect(visit.page.get_by_text("have not reached")).to_have_count(0, **PATIENCE)
    if kind == "render":
        expect(visit.page.get_by_role("link", name="Save 0103.png")).to_be_visible(**PATIENCE)
    else:
        expect(visit.rows.filter(has_text="done")).to_have_count(4, **PATIENCE)
    visit.look("complete")
    shutil.rmtree(visit.shell.folder / "out", ignore_errors=True)
    visit.submit(f"{kind}-large", at=later, requires="cpu.cores >= 4096")
    visit.page.get_by_role("button", name="Start now").click()
    expect(visit.page.locator(".lead")).to_contain_text(re.compile("Failed.*4096"), **PATIENCE)
    visit.look("failed")


@pytest.mark.parametrize("kind", ["attached-each", "attached-map"])
def test_an_attached_job(studio, kind, tmp_path):
    visit = Visit(studio, kind, tmp_path)
    visit.hold.touch()
    process = visit.submit(kind)
    visit.skip_the_stuck_item()
    visit.shell.finish(process, 1)
    visit.shell.finish(visit.submit(f"{kind}-again"))
    visit.await_state("completed")
    expect(visit.rows.filter(has_text="done")).to_have_count(4, **PATIENCE)
    visit.look("complete")


def test_a_device_is_drained(studio, tmp_path):
    visit = Visit(studio, "devices", tmp_path)
    visit.go("devices", "Drain")
    card = visit.page.locator(".devices > li").filter(has_text="d0")
    card.get_by_role("button", name="Drain").click()
    expect(card).to_contain_text(re.compile("Not taking work.*is drained"), **PATIENCE)
    visit.look("drained")
    card.get_by_role("button", name="Return to service").click()
    expect(card).to_contain_text("Idle", **PATIENCE)
