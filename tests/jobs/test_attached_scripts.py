"""A plain `meshwit run` is sent ahead only if it is long, and otherwise behaves as it would without that."""

import signal

import pytest

from tests.jobs.job_kinds import read_files
from tests.jobs.laptop_mesh import OPTIONS, LaptopMesh
from tests.jobs.slow_controller import install_slow_controller
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
SCRIPT = """
Job:Notes(Double:seconds)
{
    Files.Move("draft.txt", "title.txt");
    Grid.ForEach(path in Files.Glob("notes/*.txt")) => Convert(path, seconds);
    Blob:cover = Files.Read("title.txt");
}
Job:Convert(String:path, Double:seconds)
{
    String:text = Slow.Wait(Files.ReadText(path), seconds);
    Return(Files.WriteText("upper/" + path, Text.Upper(text)));
}
"""
LONG = "meshwit run notes.wit --out results --seconds 2"
NOTES = {f"notes/{number}.txt": b"note %d" % number for number in range(36)}
EXPECTED = NOTES | {f"upper/{name}": text.upper() for name, text in NOTES.items()}
EXPECTED |= {"notes.wit": SCRIPT.encode(), "title.txt": b"title", "results/cover.txt": b"title"}


@pytest.fixture(scope="module")
def mesh():
    require_netlab()
    with install_slow_controller() as variables, separate_hosts(2, *OPTIONS, variables=variables) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


@pytest.fixture
def shell(mesh):
    shell = mesh.shell()
    (shell.folder / "notes").mkdir()
    for name, content in (NOTES | {"notes.wit": SCRIPT.encode(), "draft.txt": b"title"}).items():
        (shell.folder / name).write_bytes(content)
    return shell


def test_a_short_job_sends_nothing(mesh, shell):
    messages = shell("meshwit run notes.wit --out results --seconds 0.2").stderr
    assert "protected" not in messages and read_files(shell.folder) == EXPECTED
    assert "the script wrote title.txt, upper/notes/0.txt" in messages and "32 more" in messages
    job = mesh.laptop.get("jobs")[0]["id"]
    assert not [path for device in mesh.devices for path in device.home.glob(f"peers/*/deliveries/{job}")]


def test_ctrl_c_cancels_a_protected_job(mesh, shell):
    job, command = mesh.start_protected(shell, LONG)
    assert "d0 may be switched off" in mesh.box.run_ok("status", job)
    command.send_signal(signal.SIGINT)
    shell.finish(command, code=130)
    assert not mesh.laptop.job(job)["undelivered"]
    mesh.wait_for_state(job, "cancelled", mesh.box)
    shell(f"meshwit resume {job} --out results; meshwit result --wait {job} --out results")
    mesh.wait_for_delivery(job)
    assert read_files(shell.folder).items() >= EXPECTED.items()


@pytest.mark.parametrize(("system_state", "end"), [("running", "cancelled"), ("stopping", "completed")])
def test_sigterm_cancels_a_protected_job_unless_the_system_shuts_down(mesh, shell, system_state, end):
    """A script stands in for `systemctl is-system-running`."""
    shell(f"mkdir -p ../bin; printf '#!/bin/sh\\necho {system_state}' > ../bin/systemctl; chmod +x ../bin/systemctl")
    job, command = mesh.start_protected(shell, f"env PATH=$PWD/../bin:$PATH {LONG}")
    command.terminate()
    shell.finish(command, code=130)
    mesh.laptop.peer.terminate()
    mesh.laptop.peer.wait()
    mesh.laptop.peer = None
    mesh.wait_for_state(job, end, mesh.box)
    mesh.switch_on()
    if end == "completed":
        mesh.wait_for_delivery(job)
        assert read_files(shell.folder) == EXPECTED


def test_a_later_step_that_only_this_device_can_run_keeps_it_on(shell):
    step = """Grid.ForEach(x in ["a"], ProcessingOptions(Requires: "peer == 'd0'")) => Text.Upper(x);"""
    (shell.folder / "notes.wit").write_text(SCRIPT.replace("Blob:cover", f"{step} Blob:cover"))
    started = shell(f"{LONG} --detach")
    shell(f"meshwit cancel {started.stdout.strip()}")
    assert "no other device meets its requirement `peer == 'd0'`: keep this device on" in started.stderr


def test_files_and_values_arrive_without_the_command(mesh, shell):
    job, command = mesh.start_protected(shell, LONG)
    command.kill()
    mesh.switch_off()
    command.communicate()
    with mesh.client(mesh.box) as client:  # as the dashboard asks, during the takeover
        items = client.call(f"jobs/{job}/items", dict, {"state": "done"})["items"]
    assert all(item["device"] for item in items if item["step"])
    view = mesh.wait_for_state(job, "completed", mesh.box)
    assert view["peers"].keys() == {"d0", "d1"} and sum(view["peers"].values()) == view["done"] == len(NOTES)
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert read_files(shell.folder) == EXPECTED


def test_a_command_that_has_slept_returns_with_all_files(mesh, shell):
    job, command = mesh.start_protected(shell, LONG)
    for process in (command, mesh.laptop.peer):
        process.send_signal(signal.SIGSTOP)
    try:
        mesh.wait_for_state(job, "completed", mesh.box)
    finally:
        for process in (mesh.laptop.peer, command):
            process.send_signal(signal.SIGCONT)
    shell.finish(command)
    assert read_files(shell.folder) == EXPECTED


def test_a_job_that_cannot_leave_says_so(mesh, shell):
    command = shell.start(f"exec {LONG} --root . --root notes")
    assert "not protected: it does not have exactly one folder\n" in command.stderr
    command.send_signal(signal.SIGINT)
    shell.finish(command, code=130)


def test_status_shows_the_whole_command_and_its_folder(mesh, shell):
    command = f"echo {'long ' * 20}{{}} > {{}}.out"
    job = shell(f"each --detach --title grade '{command}' ::: a").stdout.strip()
    mesh.wait_for_delivery(job)
    for device in mesh.devices:
        status = device.run_ok("status", job)
        assert command in status and str(shell.folder) in status
    assert "Program." not in mesh.laptop.run_ok("explain", job)


def test_a_binary_in_the_folder_can_leave_for_a_device_of_the_same_platform(shell):
    started = shell("cp /bin/sleep .; meshwit each --detach './sleep {}' ::: 600")
    shell(f"meshwit cancel {started.stdout.strip()}")
    assert "may be switched off" in started.stderr
