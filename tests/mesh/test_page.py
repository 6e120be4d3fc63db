"""The page of `meshwit dashboard` in a real browser, on devices that work together."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.gallery import CHROMIUM, EVIL, ImageJob, browser_on, install, open_page
from tests.mesh.job_sites import Site
from tests.netlab import Netlab, require_netlab

pytestmark = pytest.mark.processes

PROXY = """
import asyncio, re, sys

async def passed(reader, writer):
    head = await reader.readuntil(b"\\r\\n\\r\\n")
    other, to = await asyncio.open_connection("127.0.0.1", int(sys.argv[2]))
    head = re.sub(rb"(?i)\\r\\nconnection:[^\\r]*", b"", head).replace(b" /user/ann/", b" /", 1)
    to.write(head[:-2] + b"Connection: close\\r\\n\\r\\n")
    async def copy(source, target):
        while data := await source.read(65536):
            target.write(data)
            await target.drain()
    done, rest = await asyncio.wait(
        [asyncio.ensure_future(copy(reader, to)), asyncio.ensure_future(copy(other, writer))],
        return_when=asyncio.FIRST_COMPLETED)
    for each in rest: each.cancel()
    writer.close(), to.close()

async def main():
    async with await asyncio.start_server(passed, "127.0.0.1", int(sys.argv[1])) as server:
        await server.serve_forever()

asyncio.run(main())
"""
PATIENCE_MS = 60_000
COUNT = 8


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Two devices of one mesh."""
    require_netlab()
    if not Path(CHROMIUM).exists():
        pytest.skip("there is no Chromium (apt install chromium)")
    folder = tmp_path_factory.mktemp("page")
    installed = install(folder / "installed")
    with Netlab(2) as lab:
        made = [Site(lab.host(index), folder / f"d{index}", f"d{index}", installed) for index in range(2)]
        try:
            open_mesh(made)
            yield made
        finally:
            for device in made:
                device.stop()


@pytest.fixture(scope="module")
def browser(sites, tmp_path_factory):
    """One browser, on the second device."""
    with browser_on(sites[1], tmp_path_factory.mktemp("browser")) as found:
        yield found


def is_harmless(page) -> bool:
    return page.evaluate(
        "window.hacked === undefined && window.broken === undefined && !document.querySelector('main script')"
    )


def test_job_controls(sites, browser, tmp_path):
    site = sites[1]
    painting = ImageJob(site, tmp_path / "job", COUNT)
    page = open_page(browser, site, color_scheme="dark")
    with page.context.expect_page() as opened:
        page.get_by_role("link", name="Paint").click(modifiers=["Control"])
    expect(opened.value.locator("h1 .state")).to_have_text("running", timeout=PATIENCE_MS)
    opened.value.close()
    page.get_by_role("link", name="Paint").click()

    page.get_by_role("button", name="Pause").click()
    expect(page.locator("h1 .state")).to_have_text("paused", timeout=PATIENCE_MS)
    page.get_by_role("button", name="Resume").click()
    expect(page.locator("h1 .state")).to_have_text("running", timeout=PATIENCE_MS)

    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("dialog").get_by_role("button", name="Keep running").click()
    expect(page.locator("h1 .state")).to_have_text("running")
    page.get_by_role("button", name="Cancel").click()
    page.evaluate("location.hash = '#/devices'")
    expect(page.locator(".devices").first).to_be_visible(timeout=PATIENCE_MS)
    expect(page.get_by_role("dialog")).to_have_count(0)  # it would cancel a job that is not in sight
    page.go_back()
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()
    expect(page.locator("h1 .state")).to_have_text("cancelled", timeout=PATIENCE_MS)
    assert is_harmless(page)
    painting.allow(COUNT)


@pytest.mark.long
def test_images_appear_in_place_across_takeover(sites, browser, tmp_path):
    """The page is on one device, the other one leads and is killed. Names, outputs and errors are full of HTML."""
    first, second = sites
    painting = ImageJob(first, tmp_path / "job", COUNT)
    page = open_page(browser, second, f"#/jobs/{painting.id}")
    painting.allow(4)
    pictures = page.locator(".sheet img")
    expect(pictures).to_have_count(4, timeout=PATIENCE_MS)
    expect(page.locator(".sheet li")).to_have_count(COUNT)
    widths = "[...document.querySelectorAll('.sheet img')].map(each => each.naturalWidth)"
    wait_for(lambda: page.evaluate(widths) == [160] * 4, "the pictures are there", second)
    expect(page.locator(".output")).to_contain_text(f"painting {EVIL}")
    expect(page.locator(".cause")).to_contain_text(f"no paint for {EVIL}")

    first.kill()
    painting.allow(COUNT)
    expect(page.locator("h1 .state")).to_have_text("completed", timeout=PATIENCE_MS)
    expect(page.get_by_role("heading", name="pictures")).to_be_visible(timeout=PATIENCE_MS)
    expect(pictures).to_have_count(COUNT, timeout=PATIENCE_MS)
    page.get_by_text("As a table").click()
    for name in (first.name, second.name):  # the timeline goes back to before the other one led
        expect(page.get_by_role("rowheader", name=name).first).to_be_visible(timeout=PATIENCE_MS)
    held = []
    page.route("**/v1/files/*", lambda route: held.append(route))
    page.get_by_role("button", name="pictures 7").click()
    link = page.get_by_role("dialog").get_by_role("link")
    place = link.bounding_box()
    wait_for(lambda: link.is_visible() and held, "the picture is asked for", second)
    page.unroute_all()
    wait_for(lambda: page.locator(".viewer img").evaluate("each => each.naturalWidth"), "it is there", second)
    assert link.bounding_box() == place, "a click would miss it"
    with page.expect_download() as saved:
        link.click()
    assert saved.value.suggested_filename.endswith("0007.png")
    page.get_by_role("button", name="Back").click()
    page.get_by_role("button", name="Compare with the next").click()
    page.get_by_role("slider").fill("20")
    assert "20%" in page.evaluate("getComputedStyle(document.querySelector('.over')).clipPath")
    page.keyboard.press("Escape")

    with page.expect_download() as saved:
        page.get_by_role("button", name="Export report").click()
    kept = browser.new_context(offline=True).new_page()
    kept.set_content(Path(saved.value.path()).read_text())
    expect(kept.locator(".sheet img")).to_have_count(COUNT)
    assert kept.evaluate("!window.hacked && !document.querySelector('script')")

    page.get_by_role("link", name="Jobs").click()
    expect(page.locator(".day")).to_contain_text("<b>paint<script>.wit")
    page.get_by_role("searchbox").fill("no such job")
    expect(page.locator("main")).to_contain_text("No matches.")
    page.get_by_role("link", name="Devices").click()
    expect(page.locator(".devices").first).to_contain_text("this device")
    assert is_harmless(page)


@pytest.mark.long
def test_search_covers_output_evicted_from_page(sites, browser, tmp_path):
    script = tmp_path / "many.wit"
    script.write_text("""
        Job:Main()
        {
            Int:line = 0;
            While(line < 3000) { Trace("line " + line + " ends"); line = line + 1; }
            Pause(600000);
        }
    """)
    job = sites[0].run_ok("run", str(script), "--detach").split()[0]
    page = open_page(browser, sites[1], f"#/jobs/{job}")
    output = page.locator(".output")
    expect(output).to_contain_text("line 2999 ends", timeout=PATIENCE_MS)
    expect(output).not_to_contain_text("line 17 ends")
    page.get_by_label("Search the output").fill("LINE 17 ends")
    expect(output).to_contain_text("line 17 ends", timeout=PATIENCE_MS)
    expect(output).not_to_contain_text("line 2999 ends")
    page.get_by_label("Search the output").fill(EVIL)
    expect(output).to_have_text("No matching lines\n", timeout=PATIENCE_MS)
    sites[0].run_ok("cancel", job)
    assert is_harmless(page)


@pytest.mark.long
def test_late_view_shows_progress_and_stream_loss(sites, browser, tmp_path):
    painting = ImageJob(sites[1], tmp_path / "job", 1200)
    painting.allow(400)
    wait_for(lambda: sites[1].job(painting.id).get("done") == 400, "400 images are done", sites[1])
    page = open_page(browser, sites[1])
    page.route("**/v1/jobs/*/events*", lambda route: route.abort())
    page.evaluate("place => { location.hash = place }", f"#/jobs/{painting.id}")
    expect(page.locator(".connection")).to_contain_text("No answer since", timeout=PATIENCE_MS)
    page.unroute_all()
    expect(page.locator(".connection")).to_have_text("live", timeout=PATIENCE_MS)
    expect(page.locator("main")).to_contain_text("400 of 1,200 results", timeout=PATIENCE_MS)
    expect(page.get_by_text("400 of 1,200")).to_have_count(3)  # the status, the progress line and the results
    page.close()
    sites[1].run_ok("cancel", painting.id)


def test_a_wait_says_why_and_until_when(sites, browser, tmp_path):
    script = tmp_path / "waits.wit"
    script.write_text('Job:Main() { Pause(600000, "the kiln cools down"); }')
    job = sites[1].run_ok("run", str(script), "--detach").split()[0]
    page = open_page(browser, sites[1], f"#/jobs/{job}")
    expect(page.locator(".lead")).to_contain_text("the kiln cools down", timeout=PATIENCE_MS)
    sites[1].run_ok("cancel", job)


def test_retry_failures_by_cause(sites, browser, tmp_path):
    """One text is not there yet, the other is a folder."""
    (tmp_path / "folder").mkdir()
    script = tmp_path / "read.wit"
    script.write_text(f"""
        Job:Main()
        {{
            StringCollection:paths = ["{tmp_path}/late", "{tmp_path}/folder"];
            StringCollection:texts = Grid.ForEach(path in paths, ProcessingOptions("Queued", OnError: "Skip"))
                => Files.ReadText(path);
            Trace("read " + texts);
        }}
    """)
    job = sites[1].run_ok("run", str(script), "--root", str(tmp_path), "--detach").split()[0]
    page = open_page(browser, sites[1], f"#/jobs/{job}")
    expect(page.locator("h1 .state")).to_have_text("completed", timeout=PATIENCE_MS)
    expect(page.locator(".cause")).to_have_count(2, timeout=PATIENCE_MS)
    (tmp_path / "late").write_text("it is here")
    late = page.locator(".cause", has_text="late")
    late.locator("summary").click()
    late.get_by_role("button", name="Retry these items").click()
    expect(page.locator("main")).to_contain_text("it is here", timeout=PATIENCE_MS)
    expect(page.locator("h1 .state")).to_have_text("completed", timeout=PATIENCE_MS)
    expect(page.locator(".cause")).to_have_count(1)
    expect(page.locator(".cause")).to_contain_text("folder")
    assert is_harmless(page)


def test_a_script_is_checked_while_typing_and_started(sites, browser, tmp_path):
    page = open_page(browser, sites[1], "#/start", viewport={"width": 390, "height": 844})
    script = page.get_by_label("Script", exact=True)
    script.fill(f'Job:Main(String:text)\n{{\n    Trac(text + "{EVIL}");\n}}')
    expect(page.locator(".faults")).to_contain_text("Line 3", timeout=PATIENCE_MS)
    script.fill(f'Job:Main(String:text)\n{{\n    Trace(text + "{EVIL}");\n}}')
    page.get_by_label("text").fill("typed ")
    page.get_by_label("Working folder").fill(str(tmp_path))
    page.get_by_role("button", name="Start").click()
    expect(page.locator("h1 .state")).to_have_text("completed", timeout=PATIENCE_MS)
    expect(page.locator("main")).to_contain_text(f"typed {EVIL}", timeout=PATIENCE_MS)

    page.get_by_role("button", name="Run again").click()
    expect(page.get_by_label("text")).to_have_value("typed ", timeout=PATIENCE_MS)
    expect(page.get_by_label("Working folder")).to_have_value(str(tmp_path))
    assert is_harmless(page)


@pytest.mark.sample(1)
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # the library leaves a file open
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 390)])
def test_views_are_accessible(sites, browser, tmp_path, scheme, width):
    painting = ImageJob(sites[0], tmp_path / "job", COUNT)
    painting.allow(4)
    page = open_page(browser, sites[1], color_scheme=scheme, viewport={"width": width, "height": 844})
    for place in ("jobs", f"jobs/{painting.id}", "devices", "start"):
        page.evaluate("place => { location.hash = place }", f"#/{place}")
        if painting.id in place:
            expect(page.locator(".sheet img")).to_have_count(4, timeout=PATIENCE_MS)
            page.get_by_text("As a table").click()
            expect(page.locator(".lead")).not_to_contain_text("ends", timeout=PATIENCE_MS)  # nothing goes on
        page.wait_for_timeout(1500)  # until all is drawn, with its colours
        expect(page.locator("h1").first).to_be_attached(timeout=PATIENCE_MS)  # a busy peer sends the data later
        assert [each["id"] for each in Axe().run(page).response["violations"]] == [], place
    painting.allow(COUNT)


@pytest.mark.long
def test_the_page_works_through_a_proxy_below_a_path(sites, browser, tmp_path):
    """As JupyterHub passes pages on: the path of the user goes, the name of the host stays."""
    site, painting = sites[1], ImageJob(sites[1], tmp_path / "job", 2)
    [runtime] = map(json.loads, map(Path.read_text, site.home.glob("peers/*/control.json")))
    proxy = site.popen([sys.executable, "-c", PROXY, "8000", str(runtime["port"])])
    try:
        page = browser.new_context().new_page()
        address = site.run_ok("dashboard", "--behind", "http://127.0.0.1:8000/user/ann/").strip()
        assert address.startswith("http://127.0.0.1:8000/user/ann/")
        wait_for(lambda: is_open(site, 8000), "the proxy listens", site)
        page.goto(address)
        page.get_by_role("link", name="Paint").first.click()
        painting.allow(2)
        expect(page.locator("h1 .state")).to_have_text("completed", timeout=PATIENCE_MS)
        wait_for(
            lambda: (
                page.evaluate("[...document.querySelectorAll('.sheet img')].map(each => each.naturalWidth)")
                == [160, 160]
            ),
            "the pictures are there",
            site,
        )
    finally:
        proxy.kill()
        proxy.wait()


def is_open(site, port: int) -> bool:
    ask = f"import socket; socket.create_connection(('127.0.0.1', {port}), 1)"
    process = site.popen([sys.executable, "-c", ask], stderr=subprocess.DEVNULL)
    return process.wait() == 0


@pytest.mark.long
def test_a_phone_opens_the_page_by_a_qr_code(sites, browser):
    page = open_page(browser, sites[1], "#/devices")
    page.get_by_label("Tasks at a time").select_option("1")
    expect(page.locator("#news")).to_contain_text("works on 1 task at a time", timeout=PATIENCE_MS)
    page.get_by_role("button", name="Pause for 1 hour").click()
    page.get_by_role("button", name="Resume work").click()
    expect(page.get_by_role("button", name="Pause for 1 hour")).to_be_visible(timeout=PATIENCE_MS)
    page.get_by_role("button", name="Open on a phone").click()
    page.get_by_label("Name of the device or person").fill("<b>phone")
    page.get_by_label("Access").select_option("look")
    page.get_by_role("button", name="Show QR code").click()
    picture = page.get_by_alt_text("QR code of a link for <b>phone")
    expect(picture).to_be_visible(timeout=PATIENCE_MS)
    assert picture.evaluate("image => image.decode().then(() => image.naturalWidth)") > 100
    address = page.get_by_role("link", name="Direct link").get_attribute("href")

    phone = browser.new_context(ignore_https_errors=True, viewport={"width": 390, "height": 844}).new_page()
    phone.goto(address)
    phone.get_by_role("link", name="Devices").click()
    expect(phone.locator(".devices").first).to_contain_text("serves this page", timeout=PATIENCE_MS)
    expect(phone.get_by_role("button", name="Open on a phone")).to_have_count(0)

    page.get_by_role("button", name="Revoke").click()
    expect(phone.get_by_role("alert")).to_contain_text("No answer since", timeout=PATIENCE_MS)
    assert is_harmless(page)


@pytest.mark.long
def test_lost_connection_is_shown_and_recovers(sites, browser):
    """The last test: a device that stood still is looked for by the others."""
    page = open_page(browser, sites[1])
    expect(page.locator(".connection")).to_have_text("live", timeout=PATIENCE_MS)
    sites[1].freeze()
    expect(page.get_by_role("alert")).to_contain_text("No answer since", timeout=PATIENCE_MS)
    sites[1].thaw()
    expect(page.locator(".connection")).to_have_text("live", timeout=PATIENCE_MS)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_many_devices_become_searchable_table(sites, browser):
    other = sites[1].peers()["d0"]
    many = [other | {"id": str(number), "name": f"node{number}", "state": "alive"} for number in range(300)]
    many[7]["state"], many[200]["state"] = "dead", "suspect"
    page = open_page(browser, sites[1])
    page.route("**/v1/peers", lambda route: route.fulfill(json=many))
    page.get_by_role("link", name="Devices").click()
    expect(names := page.locator("tbody th")).to_have_count(300, timeout=PATIENCE_MS)
    assert (names.first.inner_text(), names.last.inner_text()) == ("node200", "node7")
    page.get_by_role("button", name="node3", exact=True).click()
    expect(page.locator(".devices h2")).to_have_text(["node3"], timeout=PATIENCE_MS)
    assert not Axe().run(page).response["violations"]
    page.get_by_label("Search devices").fill("offline")
    expect(page.locator(".devices h2")).to_have_text(["node7"], timeout=PATIENCE_MS)
    assert is_harmless(page)
