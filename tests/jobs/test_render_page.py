"""The frames of a render in a real browser: previews, logs and the download of all."""

import io
import json
import zipfile
from pathlib import Path

import pytest
from PIL import Image
from playwright.sync_api import expect

from tests.jobs.studio import FRAMES, moving_scene, only_three_frames, pixels, rendered_alone, studio
from tests.mesh.devices import wait_for
from tests.mesh.gallery import CHROMIUM, browser_on, open_page
from tests.mesh.test_studio_page import PATIENCE, take_screenshots
from tests.plugins.blender_scenes import changed, real_blender

__all__ = ["real_blender"]
pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def desk(tmp_path_factory):
    if not Path(CHROMIUM).exists():
        pytest.skip("needs Chromium")
    with studio(1, folder := tmp_path_factory.mktemp("desk")) as (device,), browser_on(device, folder) as browser:
        yield device, browser


def download_all(page):
    with page.expect_download(**PATIENCE) as download:
        page.get_by_role("button", name="Download all").click(**PATIENCE)
    assert download.value.suggested_filename == "s.zip"
    with zipfile.ZipFile(download.value.path()) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def contents(folder):
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("[!.]*.*")}


def test_a_guest_downloads_all_frames_and_is_removed(desk, tmp_path):
    device, browser = desk
    blend = moving_scene(tmp_path)
    changed(blend, blend, pack)
    guest = browser.new_context(ignore_https_errors=True).new_page()
    guest.goto(json.loads(device.run_ok("dashboard", "--share", "Client", "--may", "submit", "--json"))["address"])
    guest.get_by_role("link", name="Start").click()
    guest.get_by_label("Open a script or scene").set_input_files(blend)
    guest.get_by_role("button", name="Render").click()
    files = download_all(guest)
    device.run_ok("result", "s.blend", "--out", str(tmp_path / "fetched"))
    assert files == contents(tmp_path / "fetched") and pixels(tmp_path / "fetched") == rendered_alone(blend)
    rows, log = guest.get_by_role("region", name="Frame table").locator("tbody tr"), device.run_ok("logs", "s.blend")
    for row, frame in enumerate(FRAMES):
        expect(rows.nth(row).locator("pre")).to_contain_text(f"Saved: 'shot_{frame}.png'")
        assert f"Saved: 'shot_{frame}.png'" in log
    assert "dashboard link on d0" in device.run_ok("people")
    page = open_page(browser, device, "#/people")
    page.get_by_label("Slot limit of Client").wait_for()
    take_screenshots(page, tmp_path / "people")
    page.get_by_role("button", name="Remove").click()
    with page.expect_response("**/people/remove"):
        page.get_by_role("dialog").get_by_role("button", name="Remove").click()
    assert device.get("page_shares") == []


def pack(bpy):
    bpy.ops.file.pack_all()


def test_cancelled_multilayer_render_is_downloadable(desk, tmp_path):
    device, browser = desk
    blend = moving_scene(tmp_path, file_format="OPEN_EXR_MULTILAYER")
    with only_three_frames(device):
        job = device.run_ok("render", str(blend), "--detach").strip()
        wait_for(lambda: len(contents(tmp_path / "out")) == 3, "three frames", device, patience_s=120)
        device.run_ok("cancel", job)
    page = open_page(browser, device, f"#/jobs/{job}")
    assert download_all(page) == contents(tmp_path / "out")
    expect(page.get_by_text("3 of 4 frames").first).to_be_visible()
    image, label = page.locator(".sheet img").first, page.locator(".sheet button span").first
    image.scroll_into_view_if_needed()

    def shows_red():  # an image has its size before it is painted
        with Image.open(io.BytesIO(image.screenshot())) as shown:
            red, green, blue = shown.convert("RGB").getpixel((shown.width // 2, shown.height // 2))
        return red > 150 > max(green, blue)

    wait_for(shows_red, "the preview")
    # The page may still be scrolling, so both are measured at one moment.
    gap = "(label, image) => label.getBoundingClientRect().top - image.getBoundingClientRect().bottom"
    assert label.evaluate(gap, image.element_handle()) >= -1
    take_screenshots(page, tmp_path / "job")


def test_download_unpacks_multi_file_frames(desk, tmp_path):
    def in_stereo(bpy):
        bpy.context.scene.render.use_multiview = True

    device, browser = desk
    blend = moving_scene(tmp_path)
    done = device.run("render", str(changed(blend, blend, in_stereo)), "--json")
    assert "Saved" not in done.stderr
    page = open_page(browser, device, f"#/jobs/{json.loads(done.stdout)['id']}")
    assert download_all(page) == contents(tmp_path / "out") and pixels(tmp_path / "out") == rendered_alone(blend)
    wait_for(lambda: page.locator(".sheet img").first.evaluate("image => image.naturalWidth"), "the preview")
