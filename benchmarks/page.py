"""The page of `meshwit dashboard` in a browser, beside a job of 1,000,000 items: `python -m benchmarks.page`.

Measured from the outside: from the link to the list of jobs, from a click to the job, from a key to a new part of its
timeline. Frames of over 50 ms count while the job runs. Needs Chromium, and starts a peer of its own for as long.
"""

import argparse
import gzip
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import Browser, Page, sync_playwright

import meshwit
from benchmarks.loopback import loopback
from benchmarks.ratio import Verdict, at_most, main

CHROMIUM = "/usr/bin/chromium"
ITEMS = 1_000_000
SCRIPT = """\
Job:Million(Int:count)
{
    LongCollection:values = Grid.ForEach(number in Int.Range(0, count)) => Long(number);
    Return(values.Count);
}
"""
LONG_FRAMES = """() => {
    window.long = [];
    new PerformanceObserver(list => window.long.push(...list.getEntries().map(each => each.duration)))
        .observe({ type: 'longtask' });
}"""
CLICK = """link => new Promise(done => {
    const began = performance.now();
    const look = () => {
        if (document.querySelector('h1 .state')) done((performance.now() - began) / 1000);
        else requestAnimationFrame(look);
    };
    link.click();
    look();
})"""


def page(options: argparse.Namespace) -> list[Verdict]:
    folder = Path(meshwit.__file__).parent / "page"
    size = sum(len(gzip.compress(each.read_bytes())) for each in folder.iterdir() if each.is_file())
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        (home / "million.wit").write_text(SCRIPT)
        tell(home, "up", "--new", "--background")
        try:
            with sync_playwright() as playwright:
                browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
                tell(home, "run", "million.wit", "--count", "1000", "--quiet")  # worker processes and scores are there
                watched = _opened(browser, home)[1]
                watched.evaluate(LONG_FRAMES)
                job = tell(home, "run", "million.wit", "--count", str(ITEMS), "--detach").split()[0]
                watched.evaluate("job => { location.hash = `#/jobs/${job}` }", job)
                tell(home, "result", job, "--wait")
                watched.get_by_text("Completed in").wait_for()
                frames = watched.evaluate("window.long")
                watched.close()
                rounds = [_round(browser, home) for _ in range(options.rounds)]
        finally:
            tell(home, "down")
    first, click, zoom = map(statistics.median, zip(*rounds, strict=True))
    return [
        at_most("all files of the page, compressed", 100, size / 1000, "kB"),
        at_most("from the link to the first view", 1, first, "s"),
        at_most("from a click to the job", 0.2, click, "s"),
        at_most(f"from a key to a part of {ITEMS:,} items", 0.3, zoom, "s"),
        at_most("longest frame beside the running job", 50, max(frames, default=0), "ms"),
    ]


def tell(home: Path, *arguments: str) -> str:
    """The output of a command, which must succeed."""
    environment = os.environ | {
        "PYTHONPATH": str(Path(__file__).parents[1]),
        "MESHWIT_HOME": str(home / "home"),
        "MESHWIT_MULTICAST": "off",
        "MESHWIT_INTERFACES": loopback(),
    }
    command = [sys.executable, "-m", "meshwit", *arguments]
    return subprocess.run(command, cwd=home, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def _opened(browser: Browser, home: Path) -> tuple[float, Page]:
    """Seconds until the page shows a job, and the page."""
    address = tell(home, "dashboard", "--print").strip()
    tab = browser.new_context().new_page()
    began = time.perf_counter()
    tab.goto(address)
    tab.get_by_role("link", name="Million").first.wait_for()
    return time.perf_counter() - began, tab


def _round(browser: Browser, home: Path) -> tuple[float, float, float]:
    first, tab = _opened(browser, home)
    click = tab.get_by_role("link", name="Million").first.evaluate(CLICK)

    lanes = tab.locator("#lanes")
    lanes.wait_for()
    tab.wait_for_timeout(2500)  # until the whole timeline is drawn
    lanes.focus()
    began = time.perf_counter()
    with tab.expect_response(lambda answer: answer.url.endswith("/timeline")):
        tab.keyboard.press("+")
    tab.evaluate("() => new Promise(requestAnimationFrame)")
    zoom = time.perf_counter() - began
    tab.close()
    return first, click, zoom


if __name__ == "__main__":
    main([page], __doc__)
