"""A gallery for tests of the page: devices whose tasks make pictures, print and fail in HTML; and a browser on them."""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, sync_playwright

from tests.mesh.devices import Device
from tests.mesh.job_sites import Site

CHROMIUM = "/usr/bin/chromium"
EVIL = "<img src=x onerror=window.hacked=1><script>window.hacked=1</script>"
CONTROLLER = f'''
"""Pictures, one for each item."""

import os
import time
from pathlib import Path

import numpy

from meshwit.plugins import Controller, Int, String, activity
from meshwit.plugins.image import Image


def may_pass(item: int, gate: str) -> bool:
    """Whether the gate still lets one pass, or this one passed before. Items that wait keep no place of others."""
    for place in range(int(Path(gate).read_text() or 0)):
        taken = f"{{gate}}.{{place}}"
        try:
            os.symlink(str(item), taken)
            return True
        except FileExistsError:
            if os.readlink(taken) == str(item):
                return True
    return False


class Gallery(Controller):
    """Paints."""

    @activity
    def Paint(self, item: Int, gate: String) -> Image:
        """A picture, once the gate lets it pass. The first attempt of all fails."""
        print("painting {EVIL}", item)
        failed = Path(gate + ".failed")
        if not failed.exists():
            failed.touch()
            raise ValueError("no paint for {EVIL}")
        while not may_pass(item, gate):
            time.sleep(0.02)
        return numpy.full((90, 160, 3), (20 * item + 15) % 256, "uint8")
'''
PAINT = """
Job:Paint(String:gate, Int:count)
{
    ProcessingOptions:options = ProcessingOptions("Adaptive", Retries: 1);
    ImageCollection:pictures = Grid.ForEach(x in Int.Range(0, count), options) => Gallery.Paint(x, gate);
}
"""


def install(folder: Path) -> Path:
    """A folder that has the controller installed, for `PYTHONPATH`."""
    about = folder / "meshwit_test_gallery-1.0.dist-info"
    about.mkdir(parents=True)
    (folder / "meshwit_test_gallery.py").write_text(CONTROLLER)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: meshwit-test-gallery\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\ngallery = meshwit_test_gallery:Gallery\n")
    return folder


class ImageJob:
    """A job that paints as many pictures as it is allowed, on a device and those around it."""

    def __init__(self, site: Site, folder: Path, count: int) -> None:
        folder.mkdir()
        self.gate = folder / "gate"
        self.allow(0)
        script = folder / "<b>paint<script>.wit"
        script.write_text(PAINT)
        arguments = ("--gate", str(self.gate), "--count", str(count), "--detach", "--out", str(folder / "out"))
        self.id = site.run_ok("run", str(script), *arguments).split()[0]

    def allow(self, count: int) -> None:
        """Let that many pictures be finished, whichever they are: a device may keep the place of an earlier one."""
        part = self.gate.with_suffix(".part")
        part.write_text(str(count))
        part.replace(self.gate)


@contextmanager
def browser_on(device: Device, folder: Path) -> Iterator[Browser]:
    """A browser on that device. It is driven through a pipe, which reaches into the device's network."""
    start = folder / f"chromium-{device.name}"
    start.write_text(f'#!/bin/sh\nexec ip netns exec {device.host.name} {CHROMIUM} "$@"\n')
    start.chmod(start.stat().st_mode | stat.S_IXUSR)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=start, args=["--no-sandbox"], env=dict(os.environ))
        try:
            yield browser
        finally:
            browser.close()


def open_page(browser: Browser, device: Device, place: str = "", **options: Any) -> Page:
    """The page of that device, as `meshwit dashboard` opens it. An error in its code fails the test."""
    page = browser.new_context(**options).new_page()
    page.set_default_timeout(60_000)
    page.on("pageerror", lambda error: page.evaluate("text => { window.broken = text }", str(error)))
    page.goto(device.run_ok("dashboard", "--print").strip())
    page.locator("header nav").wait_for()
    if place:
        page.evaluate("place => { location.hash = place }", place)
    return page
