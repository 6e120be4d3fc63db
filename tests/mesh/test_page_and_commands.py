"""The dashboard in a real browser means what the command line means. Screenshots remain in the test's folder."""

import json
import os
import re
import shutil
import subprocess
import time
import zipfile
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from PIL import Image
from playwright.sync_api import Error, expect

from meshwit.client.jobs.compiling import installed_registry
from meshwit.lang.types import CollectionType
from meshwit.peer.control.http_server import ControlLimits
from tests.accounts import Account
from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.gallery import CHROMIUM, ImageJob, browser_on, install, open_page
from tests.mesh.job_sites import Site
from tests.netlab import Netlab, require_netlab

pytestmark = pytest.mark.long
PATIENCE = {"timeout": 60_000}
LONG = "".join(f"{number} ü," for number in range(3000))
STOP_POLLING = """idleMs => {
    const send = fetch;
    const linger = (response) => new Promise((resolve) => setTimeout(resolve, idleMs, response));
    window.fetch = (url, options) => url.endsWith('/written') ? send(url, options).then(linger) : new Promise(() => {});
}"""
"""Leaves the page without an idle connection when it saves a file, since the peer closes those after a while."""
FILES = {"Blob": "photos/*.txt", "Image": "*.png", "Video": "*.mp4", "RenderSceneRef": "*.blend"}
SAMPLES = {
    "Byte": 255,
    "SByte": -128,
    "Short": -32768,
    "UShort": 65535,
    "Int": -(2**31),
    "UInt": 2**32 - 1,
    "Long": 2**53 + 1,
    "ULong": 2**64 - 1,
    "Float": 0.1,
    "Double": 0.30000000000000004,
    "Decimal": 12345678901234567890123,
    "Bool": False,
    "String": ' two\nlines, "quoted" ',
    "Guid": "0f8fad5b-d9cb-469f-a165-70867728950e",
    "Color": "#80FF0000",
    "Tuple": [1, "a"],
    "Array": [1, "", [2.0, None], {"a": 2**63 - 1}],
    "Map": {"Name": "", "Rows": [{"Id": 2**53 + 1}]},
    "Object": {"1": ["1", 1, 1.0]},
    "DateTime": "2025-07-18T15:43:01.000123",
    "DateTimeOffset": "2025-07-18T15:43:00+05:30",
    "TimeSpan": "1.06:12:14",
    "ProcessingOptions": "Queued",
    "Vector": [1, 2.5, -3],
    "Matrix": [[1, 2], [3, 4]],
    "VectorSparse": [0, 2.5, 0],
    "MatrixSparse": [[0, 2], [3, 0]],
    "Blob": "photos/2.txt",
    "Image": "red.png",
    "Video": "film.mp4",
    "RenderSceneRef": "room.blend",
    "Frame": 7,
    "RenderOptions": {"Samples": 3},
    "TileOptions": {"OverlapPx": 5},
    "VideoOptions": {"FrameRate": 12.5},
    "SceneSettings": {"Camera": "top", "Needs": ["a"]},
    "CacheRead": {"Before": 1, "After": 2, "First": 3, "Last": 4},
    "VideoInfo": {"Width": 1, "Height": 2, "Frames": 3, "Fps": 4.5, "DurationSeconds": 6.0, "Codec": "h264"},
    "RenderOutput": {"Path": "a", "Format": "PNG", "Overwrite": True},
    # Only activities make values of these types.
    **dict.fromkeys(("Tile", "TileImage", "RenderTask", "RenderResult", "RenderSceneInfo", "ScenePlan", "SceneFile")),
}
"""A value of each type, as JSON has it. A new type fails the test until it has one."""
OTHERS = {
    "empty": ('String:empty = "_draft"', ""),
    "required": ("String:required", ""),
    "long": ("String:long", LONG),
    "none": ("IntCollection:none = [1]", "[]"),
    "missing": ("Int:missing = 3", "NULL"),
    "many": ("IntCollection:many", "1:5000"),
    "digits": ("Decimal:digits", "0.10000000000000000000000010"),
    "untouched": ("Int:untouched = 4", None),
}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Two devices of one mesh. The browser runs as root, and a page survives a restart only for the peer's user."""
    require_netlab()
    if not Path(CHROMIUM).exists():
        pytest.skip("there is no Chromium (apt install chromium)")
    folder = tmp_path_factory.mktemp("same")
    installed = install(folder / "installed")
    with Netlab(2) as lab:
        made = [Site(lab.host(index), folder / f"d{index}", f"d{index}", installed) for index in range(2)]
        try:
            for site in made:
                site.account = Account()
            open_mesh(made)
            yield made
        finally:
            for site in made:
                site.stop()


@pytest.fixture(scope="module")
def browser(sites, tmp_path_factory):
    with browser_on(sites[0], tmp_path_factory.mktemp("browser")) as found:
        yield found


@pytest.fixture
def page(sites, browser):
    opened = open_page(browser, sites[0], "#/start", timezone_id="Asia/Kolkata")
    yield opened
    assert opened.evaluate("window.broken") is None
    opened.context.close()


def run_in(site, folder, *arguments):
    """The JSON that a command prints, in a folder."""
    command = [site.python, "-m", "meshwit", *arguments, "--json"]
    process = site.popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    out, errors = process.communicate(timeout=120)
    assert process.returncode == 0, out + errors
    return json.loads(out)


def make_project(folder, script):
    (folder / "photos" / "rejected").mkdir(parents=True)
    for name in ("photos/2.txt", "photos/10.txt", "photos/rejected/x.txt", "film.mp4"):
        (folder / name).write_text(name)
    (folder / "room.blend").write_bytes(b"BLENDER-v400")
    Image.new("RGB", (2, 2), "red").save(folder / "red.png")
    (folder / "job.wit").write_text(script)
    return folder


def read_tree(folder):
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def field(page, name):
    return page.locator(f'.parameter [name="{name}"]')


def start(page):
    """Press Start, and return the id of the job once it has completed."""
    with page.expect_response("**/v1/start") as response:
        page.get_by_role("button", name="Start").click()
    assert response.value.ok, response.value.text()
    expect(page.locator("h1 .state")).to_have_text("completed", **PATIENCE)
    return response.value.json()


def open_again(page, job):
    page.evaluate("job => { location.hash = `#/jobs/${job}` }", job)
    expect(page.get_by_text(f"id {job}")).to_be_visible(**PATIENCE)
    page.get_by_role("button", name="Run again").click()
    page.get_by_role("button", name="Start").wait_for()


def list_each_type():
    """For a parameter of each type of the language, its declaration and the text that a user types."""
    parameters = {}
    for kind in {kind.name: kind for kind in installed_registry().offer.types.values()}.values():
        if not isinstance(kind, CollectionType):
            sample = SAMPLES[kind.name]
            text = sample if isinstance(sample, str) else json.dumps(sample)
        else:
            text = FILES.get(kind.element) or json.dumps([SAMPLES[kind.element], None])
        parameters[f"a{kind.name}"] = f"{kind.name}:a{kind.name}", text
    return parameters | OTHERS


@pytest.mark.main_path
def test_each_type_gives_the_same_from_the_page_from_run_again_and_from_the_command(sites, page, tmp_path):
    site, parameters = sites[0], list_each_type()
    body = "".join(f"    Object:{name}Seen = {name};\n" for name in parameters)
    script = f"""Job:Main({", ".join(declared for declared, _ in parameters.values())})
{{
{body}    Files.WriteText("notes/text.md", long + empty + aString);
    Files.Write("notes/copy.txt", aBlob);
    Files.WriteText("photos/rejected/x.txt", Files.ReadText("photos/rejected/x.txt") + " once");
}}"""
    project = make_project(tmp_path / "project", script)
    typed = {name: text for name, (_, text) in parameters.items() if text is not None}

    page.get_by_label("Open a folder").set_input_files(project)
    for name, text in typed.items():
        if text:
            field(page, name).fill(text)
        else:
            page.get_by_title(f"Make {name} empty").click()
    jobs = [start(page)]
    open_again(page, jobs[0])
    page.screenshot(path=tmp_path / "again.png", full_page=True)
    jobs.append(start(page))
    page.screenshot(path=tmp_path / "job.png", full_page=True)

    def fetch(job, name):
        (folder := tmp_path / name).mkdir()
        return run_in(site, folder, "result", job, "--out", ".")["variables"], read_tree(folder)

    def run_command(name):
        folder = shutil.copytree(project, tmp_path / name)
        arguments = [f"--param.{name}={text}" for name, text in typed.items()]
        return folder, run_in(site, folder, "run", "job.wit", *arguments)

    def list_changes(folder):
        return dict(read_tree(folder).items() - read_tree(project).items())

    folder, report = run_command("command")
    expected = report["variables"], list_changes(folder)
    seen = {name.removesuffix("Seen"): value for name, value in report["variables"].items()}
    plain = ("Long", "ULong", "Double", "String", "Array", "Map", "Object")
    assert {kind: seen[f"a{kind}"] for kind in plain} == {kind: SAMPLES[kind] for kind in plain}
    assert [seen[name] for name in ("empty", "long", "none", "missing", "untouched")] == ["", LONG, [], None, 4]
    assert [Path(folder, each["file"]).read_text() for each in seen["aBlobCollection"]] == [
        file.relative_to(project).as_posix() for file in sorted(project.glob("photos/*.txt"))
    ]
    assert expected[1]["notes/text.md"] == (LONG + SAMPLES["String"]).encode()
    assert expected[1]["photos/rejected/x.txt"] == b"photos/rejected/x.txt once"
    assert fetch(jobs[0], "page") == expected
    assert fetch(jobs[1], "again") == expected

    shutil.rmtree(folder)
    shutil.copytree(project, folder)
    open_again(page, report["id"])
    expect(page.get_by_label("Working folder")).to_have_value(str(folder))
    repeated = run_in(site, folder, "result", start(page))
    assert (repeated["variables"], list_changes(folder)) == expected


def test_run_again_on_a_device_that_does_not_store_the_job(sites, page, tmp_path):
    script = "Job:Main(String:huge, BlobCollection:files, Int:n = 1) { Return(huge, files[1].Size, n); }"
    project, huge = make_project(tmp_path / "project", script), "x\r\n" * 100_000
    (project / "huge.json").write_text(json.dumps({"huge": huge}))
    arguments = "--params", "huge.json", "--files", "film.mp4", "photos/2.txt", "--n", "2", "--standbys", "0"
    open_again(page, run_in(sites[1], project, "run", "job.wit", *arguments)["id"])
    expect(field(page, "files")).to_have_attribute("placeholder", re.compile("as before: 2 files"))
    expect(field(page, "n")).to_have_value("2")
    field(page, "n").fill("5")
    assert run_in(sites[0], tmp_path, "result", start(page))["returned"] == [huge, len("photos/2.txt"), 5]


def test_written_files_can_be_saved_and_outlive_cache_cleaning(sites, page, tmp_path):
    site = sites[0]
    (project := tmp_path / "project").mkdir()
    script = 'Job:Main() { Files.WriteText("report.md", "x"); Files.WriteText("ä b/#1&.html", "y"); }'
    (project / "job.wit").write_text(script)
    expected = {"report.md": b"x", "ä b/#1&.html": b"y"}
    page.get_by_label("Open a folder").set_input_files(project)
    job = start(page)
    folder = Path(page.locator(".folder code").first.inner_text())
    page.set_viewport_size({"width": 390, "height": 844})
    page.screenshot(path=tmp_path / "written.png", full_page=True)
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")

    (folder / "job.wit").unlink()  # with another time, it would count as changed
    for path in (site.cache / "uploads").rglob("*"):
        os.utime(path, (time.time() - 30 * 86_400,) * 2)
    site.run_ok("cache", "prune", "--all")
    for name, content in expected.items():
        with page.expect_download() as download:
            page.get_by_role("button", name=f"Save {name}").click()
        assert Path(download.value.path()).read_bytes() == content
    with page.expect_download() as download:
        page.get_by_role("button", name="Save all as ZIP").click()
    with zipfile.ZipFile(download.value.path()) as archive:
        assert {name: archive.read(name) for name in archive.namelist()} == expected
    assert str(folder) in site.run("result", job).stderr
    assert f"on {site.name}" in sites[1].run("result", job, "--out", str(tmp_path / "elsewhere")).stderr
    (got := tmp_path / "got").mkdir()
    (got / "report.md").write_text("mine")
    site.run_ok("result", job, "--out", str(got))
    assert read_tree(got).items() > expected.items() and b"mine" in read_tree(got).values()
    page.get_by_role("button", name="Run again").click()
    expect(page.get_by_role("alert")).to_contain_text("uploaded files are not stored", **PATIENCE)


def test_a_link_with_full_access_gets_the_files_of_its_upload(sites, browser, tmp_path):
    script = 'Job:Main(String:word) { Files.WriteText("film.txt", Files.ReadText("film.mp4") + word); }'
    link = browser.new_context(ignore_https_errors=True).new_page()
    link.goto(json.loads(sites[0].run_ok("dashboard", "--share", "phone", "--may", "all", "--json"))["address"])
    link.get_by_role("link", name="Start").click()
    link.get_by_label("Open a folder").set_input_files(make_project(tmp_path / "project", script))
    field(link, "word").fill("!")
    open_again(link, start(link))
    start(link)
    with link.expect_download() as download:
        link.get_by_role("button", name="Save film.txt").click()
    assert Path(download.value.path()).read_text() == "film.mp4!"
    link.context.close()
    sites[0].run_ok("dashboard", "--unshare", "phone")


@pytest.mark.main_path
def test_a_visitor_who_accepted_the_certificate_saves_files_over_new_connections(sites, browser, tmp_path):
    script = 'Job:Main() { Files.WriteText("a.txt", "written"); Blob:b = Blob("returned"); }'
    address = json.loads(sites[0].run_ok("dashboard", "--share", "tablet", "--may", "all", "--json"))["address"]
    link = browser.new_context().new_page()
    with pytest.raises(Error, match="ERR_CERT_AUTHORITY_INVALID"):
        link.goto(address)
    link.locator("#details-button").click()
    link.locator("#proceed-link").click()
    link.get_by_role("link", name="Start").click()
    link.get_by_label("Open a folder").set_input_files(make_project(tmp_path / "project", script))
    start(link)
    result, written = link.locator("a[download][href]"), link.get_by_role("button", name="Save a.txt")
    result.wait_for()
    written.wait_for()
    idle_ms = 1000 * ControlLimits().request_timeout_s + 1000
    link.evaluate(STOP_POLLING, idle_ms)
    link.wait_for_timeout(idle_ms)
    for control, expected in (result, "returned"), (written, "written"):
        with link.expect_download(**PATIENCE) as download:
            control.click()
        assert Path(download.value.path()).read_text() == expected
    expect(written).to_be_visible()
    link.context.close()
    sites[0].run_ok("dashboard", "--unshare", "tablet")


def test_attack_links_get_no_parameters_or_files_of_others(sites, browser, page, tmp_path):
    site, script = sites[0], 'Job:Main(String:word, BlobCollection:files = []) { Return(word + "!", files.Count); }'
    project = make_project(tmp_path / "project", script)
    other = run_in(site, project, "run", "job.wit", "--word", "secret")["id"]
    links = {}
    for may in ("submit", "view"):
        link = links[may] = browser.new_context(ignore_https_errors=True).new_page()
        link.goto(json.loads(site.run_ok("dashboard", "--share", may, "--may", may, "--json"))["address"])
        link.locator("header nav").wait_for()
        for route in ("inputs", "written", "written-file"):
            assert call(link, f"jobs/{other}/{route}")[0] == 403
    guest = links["submit"]
    status, text = call(guest, "start", {"text": script, "earlier": other, "kept": ["word"]})
    assert status == 403 and "secret" not in text

    guest.get_by_role("link", name="Start").click()
    guest.get_by_label("Open a folder").set_input_files(project)
    field(guest, "word").fill("own")
    for name in (json.dumps([__file__]), "../*/photos/2.txt", "~/x"):
        field(guest, "files").fill(name)
        with guest.expect_response("**/v1/start") as response:
            guest.get_by_role("button", name="Start").click()
        assert "none of the uploaded files" in response.value.text() and str(site.cache) not in response.value.text()
    field(guest, "files").fill("photos/*.txt")
    open_again(guest, start(guest))
    assert run_in(site, tmp_path, "result", start(guest))["returned"] == ["own!", 2]
    for may, link in links.items():
        link.context.close()
        site.run_ok("dashboard", "--unshare", may)


def call(page, route, body=None):
    return page.evaluate(
        """async ([route, body]) => {
            const headers = {authorization: `Bearer ${sessionStorage.token}`, 'content-type': 'application/json'};
            const options = body ? {method: 'POST', body: JSON.stringify(body)} : {};
            const response = await fetch(`/v1/${route}`, {headers, ...options});
            return [response.status, await response.text()];
        }""",
        [route, body],
    )


def test_start_times_and_priorities_are_read_as_on_the_command_line(sites, page):
    page.get_by_label("Script", exact=True).fill("Job:Later() { }")
    page.get_by_label("Priority").fill("high")
    page.get_by_role("button", name="Start").click()
    expect(page.locator("#news")).to_have_text("priority: `high` is not a whole number", **PATIENCE)
    page.get_by_label("Priority").fill("-2")
    page.get_by_label("Not before").fill("soon")
    page.get_by_role("button", name="Start").click()
    expect(page.locator("#news")).to_contain_text("`soon` is not a time", **PATIENCE)
    day = time.strftime("%Y-%m-%d", time.gmtime(time.time() + 5 * 86_400))
    for text, zone in (("22:00 Europe/Berlin", "Europe/Berlin"), ("22:00", "Asia/Kolkata"), (f"{day}T22:00Z", "UTC")):
        page.get_by_role("link", name="Start", exact=True).click()
        page.get_by_label("Not before").fill(text)
        with page.expect_response("**/v1/start") as response:
            page.get_by_role("button", name="Start").click()
        page.get_by_role("button", name="Start now").wait_for()
        view = sites[0].job(response.value.json())
        assert (f"{datetime.fromtimestamp(view['starts_at'], ZoneInfo(zone)):%H:%M}", view["priority"]) == ("22:00", -2)
        sites[0].run_ok("cancel", view["id"])


def test_a_priority_is_saved_when_chosen_and_keeps_the_focus(sites, page, tmp_path):
    (tmp_path / "a.wit").write_text("Job:Main() { Pause(3600000); }")
    jobs = [sites[0].run_ok("run", str(tmp_path / "a.wit"), "--detach", "--title", each).strip() for each in "AB"]
    saved = []
    page.on("request", lambda request: request.url.endswith("/edit") and saved.append(request.post_data_json))
    page.get_by_role("link", name="Queue").click()
    priority, rows = page.get_by_label("Priority of B"), page.locator("tbody th")
    priority.focus()
    for key in ("ArrowUp", "ArrowUp", "Enter"):
        page.keyboard.press(key)
    expect(rows).to_have_text(["B", "A"], **PATIENCE)
    expect(priority).to_be_focused()
    for key in ("ArrowUp", "Escape", "Control+a", "1", ".", "5", "Enter"):
        page.keyboard.press(key)
    expect(page.locator("#news")).to_have_text("Priority of B must be a whole number.")
    expect(priority).to_have_value("2")
    for key in ("Control+a", "-", "1", "Enter"):
        page.keyboard.press(key)
    expect(rows).to_have_text(["A", "B"], **PATIENCE)
    expect(priority).to_be_focused()
    assert saved == [{"priority": 2}, {"priority": -1}]
    assert call(page, f"jobs/{jobs[1]}/edit", {"priority": -7})[0] == 200
    expect(priority).to_have_value("-7", **PATIENCE)
    for job in jobs:
        sites[0].run_ok("cancel", job)


def test_a_run_of_a_repeating_job_is_reported(sites, tmp_path):
    (tmp_path / "bad.wit").write_text('Job:Main() { Files.ReadText("absent"); }')
    report, tell = tmp_path / "ended.txt", "echo $MESHWIT_JOB_STATE >> ended.txt"
    plan = run_in(sites[0], tmp_path, "run", "bad.wit", "--every", "day", "--on-end", tell)["id"]
    wait_for(lambda: report.exists() and report.read_text(), "the first run is reported", *sites)
    sites[0].run_ok("cancel", plan)
    wait_for(lambda: "cancelled" in report.read_text(), "the end of the schedule is reported", *sites)
    assert report.read_text().split() == ["failed", "cancelled"]


@pytest.mark.parametrize("leader", [0, 1])
def test_open_views_catch_up_after_a_restart(sites, browser, tmp_path, request, leader):
    site, count = sites[0], 6
    painting = ImageJob(sites[leader], tmp_path / "job", count)
    request.addfinalizer(lambda: painting.allow(count))
    job, jobs, devices = (
        open_page(browser, site, f"#/{place}") for place in (f"jobs/{painting.id}", "jobs", "devices")
    )
    job.route("**/v1/files/**", lambda route: route.abort())  # as if the peer stopped while they load
    painting.allow(2)
    expect(job.locator(".sheet .type")).to_have_count(2, **PATIENCE)
    job.get_by_label("Search the output").fill("painting")
    site.stop()
    expect(job.locator(".connection")).to_contain_text("No answer", **PATIENCE)
    job.unroute("**/v1/files/**")
    site.up()
    site.wait_until_up()
    painting.allow(count - 1)
    expect(job.locator(".step .numbers")).to_contain_text(f"{count - 1} of {count}", timeout=180_000)
    expect(job.locator(".sheet img")).to_have_count(count - 1, **PATIENCE)
    expect(jobs.locator(".numbers").first).to_contain_text(f"{count - 1} of {count}", **PATIENCE)
    site.run_ok("rest", "1h")
    expect(devices.get_by_role("button", name="Resume work")).to_be_visible(**PATIENCE)
    devices.get_by_role("button", name="Resume work").click()
    painting.allow(count)
    expect(job.locator("h1 .state")).to_have_text("completed", **PATIENCE)
    expect(job.locator("pre.output")).to_contain_text(f"</script> {count - 1}", **PATIENCE)
    job.wait_for_function("() => [...document.querySelectorAll('.sheet img')].every((image) => image.naturalWidth)")
    for page in (job, jobs, devices):
        expect(page.locator(".connection")).to_have_text("live", **PATIENCE)
        page.context.close()
