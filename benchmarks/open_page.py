"""An open page of `meshwit dashboard`: what it costs the peer, and a tab that gets 100,000 updates.

    python -m benchmarks.open_page --rounds 20

Each round runs one job twice, once watched by a page, and compares the processor time of the peer with its workers. The
updates are played to the page alone, as of 10,000 tasks a second. Needs Chromium, and starts a peer of its own.
"""

import argparse
import json
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice
from pathlib import Path
from threading import Thread

import psutil
from playwright.sync_api import Browser, Page, Route, sync_playwright

from benchmarks.page import CHROMIUM, LONG_FRAMES, tell
from benchmarks.ratio import Verdict, at_most, main

ITEMS = 1000
SCRIPT = """\
Job:Watched(Int:count = 1000)
{
    LongCollection:sums = Grid.ForEach(number in Int.Range(0, count)) => Sum(number);
}

Job:Sum(Int:number)
{
    Long:sum = 0;
    Loop(2000) { sum = sum + number; }
    Return(sum);
}
"""
FEW, MANY = 1_000, 100_000
INTERPRETED = "--js-flags=--no-opt --no-maglev --no-sparkplug"
"""For the memory of the page alone: the browser keeps some 0.1 MB of machine code for what runs often."""
TASKS_PER_S = 10_000
PART_S = 0.01


def open_page(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, sync_playwright() as playwright:
        home = Path(name)
        (home / "watched.wit").write_text(SCRIPT)
        pid = json.loads(tell(home, "up", "--new", "--background", "--json").splitlines()[-1])["pid"]
        try:
            chromium = playwright.chromium
            browser = chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
            tell(home, "run", "watched.wit", "--quiet")
            tab = _opened(browser, home)
            ratios = [_ratio(home, psutil.Process(pid), tab) for _ in range(options.rounds)]
            tab.close()
            _, frame = _updated(_opened(browser, home), MANY)
            plain = chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox", INTERPRETED])
            few, many = (_updated(_opened(plain, home), count)[0] for count in (FEW, MANY))
        finally:
            tell(home, "down")
    return [
        at_most("processor time of a watched job, over that of others", 1.03, statistics.median(ratios), "x"),
        at_most(f"memory of a tab after {MANY:,} updates, over that after {FEW:,}", 1.05, many / few, "x"),
        at_most(f"longest frame while {MANY:,} updates come", 50, frame, "ms"),
    ]


def _opened(browser: Browser, home: Path) -> Page:
    tab = browser.new_context().new_page()
    tab.goto(tell(home, "dashboard", "--print").strip())
    tab.get_by_role("link", name="Watched").first.wait_for()
    return tab


def _ratio(home: Path, peer: psutil.Process, tab: Page) -> float:
    """Processor time of a job whose page is open, over that of the same job without."""

    def run(look: Callable[[str], None]) -> float:
        before = _processor_time(peer)
        job = tell(home, "run", "watched.wit", "--detach").split()[0]
        look(job)
        tell(home, "result", job, "--wait")
        return _processor_time(peer) - before

    def watch(job: str) -> None:
        tab.evaluate("job => { location.hash = `#/jobs/${job}` }", job)

    watched = run(watch)
    tab.evaluate("location.hash = '#/start'")
    tab.evaluate("Object.defineProperty(document, 'hidden', { configurable: true, value: true })")
    tab.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    alone = run(lambda job: None)
    tab.evaluate("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))")
    return watched / alone


def _processor_time(peer: psutil.Process) -> float:
    """Of the peer with all its processes, ended ones included."""
    processes = [peer, *peer.children(recursive=True)]
    return sum(sum(each.cpu_times()[:4]) for each in processes[:1]) + sum(
        sum(process.cpu_times()[:2]) for process in processes[1:]
    )


def _updated(tab: Page, count: int) -> tuple[float, float]:
    """Bytes of a tab after so many updates of a job, and its longest frame in milliseconds."""

    player = ThreadingHTTPServer(("127.0.0.1", 0), type("Played", (_Player,), {"count": count}))
    Thread(target=player.serve_forever, daemon=True).start()

    def play(route: Route) -> None:
        route.continue_(url=f"http://127.0.0.1:{player.server_port}/")

    tab.route("**/v1/jobs/*/events?*", play)
    tab.evaluate(LONG_FRAMES)
    tab.get_by_role("link", name="Watched").first.click()
    tab.get_by_text(f"task {count - 10:06} ").first.wait_for(timeout=60_000)
    tab.wait_for_timeout(1000)
    session = tab.context.new_cdp_session(tab)
    session.send("HeapProfiler.collectGarbage")
    used = session.send("Runtime.getHeapUsage")["usedSize"]
    longest = max(tab.evaluate("window.long"), default=0)
    tab.close()
    player.shutdown()
    return used, longest


class _Player(BaseHTTPRequestHandler):
    """Sends the events of `count` tasks as fast as they would come."""

    count = 0

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        events = _events(self.count)
        began, sent = time.monotonic(), 0
        while part := list(islice(events, int(TASKS_PER_S * PART_S))):
            self.wfile.write("".join(f"data: {json.dumps(event)}\n\n" for event in part).encode())
            sent += sum(event["event"] == "output" for event in part)
            time.sleep(max(0.0, began + sent / TASKS_PER_S - time.monotonic()))

    def log_message(self, *_: object) -> None:
        """Say nothing."""


def _events(count: int) -> Iterator[dict[str, object]]:
    """Events of a job: each task prints, and each second one tells the progress."""
    step = {"event": "step", "step": 1, "activity": "Sum", "line": 3, "total": count, "at": 0.0}
    for number, event in enumerate([{"event": "started", "job": "Watched", "workers": 2, "at": 0.0}, step], 1):
        yield event | {"number": number}
    for done in range(count):
        text, at, number = f"task {done:06} is done", done / 10_000, 2 * done + 3
        printed = {"event": "output", "activity": "Sum", "item": done, "worker": 0, "text": text, "peer": "den"}
        yield printed | {"at": at, "number": number}
        progress = {"event": "progress", "step": 1, "done": done, "failed": 0, "total": count, "rate": 9.0}
        if done % 2:
            yield progress | {"at": at, "number": number + 1}


if __name__ == "__main__":
    main([open_page], __doc__)
