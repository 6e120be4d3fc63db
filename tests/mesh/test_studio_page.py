"""The dashboard of a studio in a real browser. Screenshots of each view remain in the test's folder."""

import json
import re
from pathlib import Path

import pytest
from PIL import Image
from playwright.sync_api import expect

from meshwit.plugins.blender.installations import installed_blenders
from tests.accounts import Account
from tests.mesh.devices import devices, open_mesh
from tests.mesh.gallery import CHROMIUM, browser_on, open_page
from tests.netlab import require_netlab
from tests.plugins.blender_scenes import add_lit_plane, new_scene, real_blender
from tests.plugins.test_scene_archive import COLOURS, write_image

__all__ = ["real_blender"]
pytestmark = pytest.mark.long
PATIENCE = {"timeout": 60_000}
FETCH = """async ([route, body, method]) => {
    const headers = {authorization: `Bearer ${sessionStorage.token}`, 'content-type': 'application/json'};
    const response = await fetch(`/v1/${route}`, {method, headers, body: body && JSON.stringify(body)});
    return [response.status, await response.text()];
}"""


@pytest.fixture(scope="module")
def studio(tmp_path_factory, real_blender):
    require_netlab()
    if not Path(CHROMIUM).exists():
        pytest.skip("needs Chromium")
    with devices(1, folder := tmp_path_factory.mktemp("studio")) as (_, (device,)):
        device.account = Account()  # a bookmark works only for the peer's user, and the browser runs as root
        device.blender = installed_blenders()[0].command[-1]
        open_mesh([device])
        (folder / "a.wit").write_text("Job:Main() { Pause(3600000); }")
        other = device.run_ok("run", str(folder / "a.wit"), "--detach", "--title", "Confidential").strip()
        with browser_on(device, folder) as browser:
            guest = browser.new_context(ignore_https_errors=True).new_page()
            guest.set_default_timeout(60_000)
            guest.goto(
                json.loads(device.run_ok("dashboard", "--share", "visitor", "--may", "submit", "--json"))["address"]
            )
            guest.locator("header nav").wait_for()
            yield device, browser, guest, other


def take_screenshots(page, file):
    for scheme, width in (("dark", 390), ("dark", 1100), ("light", 1100)):
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size({"width": width, "height": 760})
        page.screenshot(path=f"{file}-{scheme}-{width}.png")
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), file


@pytest.mark.main_path
def test_a_guest_uploads_a_scene_and_downloads_its_frames(studio, tmp_path):
    device, _, guest, _ = studio
    write_image(tmp_path / "shot" / "textures" / "wood.png", "red")
    blend = new_scene(tmp_path / "shot" / "shot.blend", add_lit_plane, image="//textures/wood.png")
    guest.get_by_role("link", name="Start").click()
    guest.get_by_label("Open a script or scene").set_input_files(blend)
    guest.get_by_role("button", name="Render").click()
    expect(guest.locator("#news")).to_contain_text("not uploaded: wood.png", **PATIENCE)
    guest.get_by_label("Open a folder").set_input_files(blend.parent)
    guest.get_by_label("Frames").fill("103,101-102")
    take_screenshots(guest, tmp_path / "start")
    guest.get_by_role("button", name="Render").click()
    expect(guest.get_by_role("button", name="Render again")).to_have_count(3, **PATIENCE)
    rows = guest.get_by_role("region", name="Frame table").locator("tbody tr")
    expect(rows).to_have_text([re.compile(rf"^{n}Save 0{n}\.png.*d0") for n in (101, 102, 103)], **PATIENCE)
    take_screenshots(guest, tmp_path / "job")
    with guest.expect_download() as download:
        guest.get_by_role("link", name="Save 0102.png").click()
    assert download.value.suggested_filename == "0102.png"
    with Image.open(download.value.path()) as frame:
        assert COLOURS["red"] in {each for _, each in frame.convert("RGB").getcolors()}
    with guest.expect_response("**/resume") as again:
        rows.nth(2).get_by_role("button", name="Render again").click()
    assert again.value.ok and again.value.request.post_data_json == {"items": [0]}
    assert device.get("jobs")[0]["owner"] == "visitor"


def test_attack_a_guest_sees_nothing_of_other_jobs_and_files(studio):
    *_, guest, other = studio

    def fetch(route, body=None, method=""):
        return guest.evaluate(FETCH, [route, body, method or ("GET" if body is None else "POST")])

    tickets = {"addresses": ["/v1/jobs?Confidential"]}
    for status, text in fetch("jobs"), fetch("queue"), fetch("find", {"like": other}), fetch("tickets", tickets):
        assert status == 200 and "Confidential" not in text and other not in text
    of_job = "events", "script", "results", "download", "archive"
    for route in "events", "metrics", "people", *(f"jobs/{other}/{each}" for each in of_job):
        assert fetch(route)[0] == 403, route
    upload = "ab" * 16
    assert [fetch(f"uploads/{upload}?path={path}", "x", "PUT")[0] for path in ("../a.txt", "d/a.txt")] == [409, 200]
    job = {"text": "Job:Main(BlobCollection:files) { Return(files.Count); }", "upload": upload}
    assert fetch("start", job | {"parameters": {"files": __file__}})[0] == 409
    started = json.loads(fetch("start", job | {"parameters": {"files": "d/*"}})[1])
    assert json.loads(fetch(f"jobs/{started}/results")[1])["results"][-1]["text"] == "1"


def test_queue_management_and_persistent_bookmark(studio, tmp_path):
    device, browser, _, other = studio
    page = open_page(browser, device, "#/queue")
    for place, label in (("Queue", "Priority of Confidential"), ("People", "Weight of")):
        page.get_by_role("link", name=place).click()
        with page.expect_response(re.compile("/(edit|set)$")) as saved:
            page.get_by_label(label).first.fill("3")
            page.keyboard.press("Tab")
        assert saved.value.ok, saved.value.text()
        take_screenshots(page, tmp_path / place)
    assert device.job(other)["priority"] == 3
    for place, text in (("Devices", "this device"), ("Jobs", "Confidential")):
        page.get_by_role("link", name=place).click()
        page.get_by_text(text).first.wait_for()
        take_screenshots(page, tmp_path / place)
    device.stop()
    expect(page.locator(".connection")).to_contain_text("No answer", **PATIENCE)
    device.up()
    expect(page.locator(".connection")).to_have_text("live", **PATIENCE)
    (bookmark := page.context.new_page()).goto(page.url)
    expect(bookmark.get_by_text("Confidential").first).to_be_visible(**PATIENCE)
    assert device.run_ok("dashboard", "--print").startswith(page.url.partition("#")[0])
