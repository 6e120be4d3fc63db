"""Every kind of job gives the files or values of an undisturbed run, whatever happens to it."""

import functools

import pytest

from tests.file_view.user_hosts import desk_of
from tests.jobs.job_kinds import BLENDER, KINDS, RUN, AttachedScript, Each, OwnProgram, read_files
from tests.jobs.laptop_mesh import OPTIONS, LaptopMesh
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def mesh():
    require_netlab()
    with separate_hosts(2, *OPTIONS, blender=BLENDER) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


@pytest.fixture(scope="module")
def kind_named(tmp_path_factory):
    return functools.cache(lambda name: KINDS[name](tmp_path_factory.mktemp(name), 48 if name == "render" else 16))


def submitter_killed(mesh, kind, shell):
    job, messages = mesh.start_midway(shell, kind.submit(shell.folder.name))
    assert "may be switched off" in messages
    mesh.switch_off()
    assert mesh.wait_for_state(job, "completed", mesh.box)["undelivered"]
    assert kind.fetch(mesh.shell_on_box(), job) == kind.outputs
    mesh.switch_on()
    return job


def scheduled_with_submitter_off(mesh, kind, shell):
    submitted = shell(kind.submit(shell.folder.name, '--at "$(date -d +25sec "+%F %T")"'))
    job = submitted.stdout.strip()
    assert kind.scheduled_advice in submitted.stderr and mesh.laptop.job(job)["state"] == "scheduled"
    mesh.switch_off()
    mesh.wait_for_state(job, "completed", mesh.box)
    mesh.switch_on()
    return job


def after_another_job(mesh, kind, shell):
    """The first job puts one of the inputs right."""
    name = min(kind.inputs)
    (shell.folder / "right").write_bytes(kind.inputs[name])
    kind.spoil(shell.folder / name)
    first = shell(f"""each --detach --at "$(date -d +1day "+%F %T")" mv right ::: {name}""").stdout.strip()
    job = shell(kind.submit(shell.folder.name, f"--after {first}")).stdout.strip()
    shell(f"meshwit resume {first}")
    return job


def cancelled_and_resumed(mesh, kind, shell):
    job, _ = mesh.start_midway(shell, kind.submit(shell.folder.name))
    with mesh.client(mesh.laptop) as client:
        client.cancel_job(job)
    mesh.wait_for_state(job, "cancelled", mesh.box)
    mesh.shell_on_box()(f"meshwit resume {job}")
    return job


def list_damaged(kind):
    return sorted(name for name in kind.outputs if name.startswith(("in/", "frames/")))[:1] if kind.has_files else []


def one_item_retried(mesh, kind, shell):
    """Its file is lost first. A run that appends does so each time, so here only the first try does."""
    run = RUN.replace("echo {} >> log", "grep -qs {} log || echo {} >> log")
    line = kind.submit(shell.folder.name, run=run) if isinstance(kind, Each) else kind.submit(shell.folder.name)
    job = shell(line).stdout.strip()
    shell(f"meshwit result {job} --wait")
    for name in list_damaged(kind):
        (shell.folder / name).write_bytes(b"damaged")
    shell(f"meshwit resume {job} --items {int(type(kind) is Each)} --again")
    return job


def fetched_elsewhere(mesh, kind, shell):
    job = shell(kind.submit(shell.folder.name)).stdout.strip()
    mesh.wait_for_state(job, "completed", mesh.box)
    assert kind.fetch(mesh.shell_on_box(), job) == kind.outputs
    return job


def all_peers_restarted(mesh, kind, shell):
    job, _ = mesh.start_midway(shell, kind.submit(shell.folder.name))
    mesh.switch_off(*mesh.devices)
    mesh.switch_on()
    return job


EVENTS = (
    submitter_killed,
    scheduled_with_submitter_off,
    after_another_job,
    cancelled_and_resumed,
    one_item_retried,
    fetched_elsewhere,
    all_peers_restarted,
)


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("name", KINDS)
@pytest.mark.main_path(event=submitter_killed)
def test_results_match_undisturbed_run(mesh, kind_named, name, event):
    kind, shell = kind_named(name), mesh.shell()
    kind.place(shell.folder)
    job = event(mesh, kind, shell)
    if kind.has_files:
        mesh.wait_for_delivery(job)
        assert read_files(shell.folder) == kind.inputs | kind.outputs
        of_user = dict.fromkeys(list_damaged(kind) if event is one_item_retried else (), b"damaged")
        shell(f"meshwit undo {job}", code=len(of_user))
        assert read_files(shell.folder) == kind.inputs | of_user
    else:
        assert kind.fetch(shell, job) == kind.outputs


def attached_submitter_killed(mesh, kind, shell):
    job, command = mesh.start_protected(shell, kind.submit(shell.folder.name))
    command.kill()
    mesh.switch_off()
    command.communicate()
    assert "count.txt" not in read_files(shell.folder)
    assert mesh.wait_for_state(job, "completed", mesh.box)["undelivered"]
    fetched = mesh.box.user_home / "fetched"
    mesh.box.run_ok("result", job, "--out", str(fetched))
    assert read_files(fetched) == kind.outputs
    mesh.switch_on()
    return job


@pytest.mark.parametrize(
    ("make_kind", "event"), [(AttachedScript, attached_submitter_killed), (OwnProgram, scheduled_with_submitter_off)]
)
@pytest.mark.main_path
def test_job_ends_on_a_device_without_programs(tmp_path, monkeypatch, make_kind, event):
    monkeypatch.delenv("SHELL", raising=False)  # as in a container, where bash therefore looks up its user
    kind = make_kind(tmp_path, 26)
    with desk_of(2, *OPTIONS) as desk:
        mesh = LaptopMesh(desk.devices, desk.shell)
        kind.place((shell := mesh.shell()).folder)
        if isinstance(kind, OwnProgram):
            kind.install(desk.home)
        desk.give()
        job = event(mesh, kind, shell)
        mesh.wait_for_delivery(job)
        assert read_files(shell.folder) == kind.inputs | kind.outputs
        shell(f"meshwit undo {job}")
        assert read_files(shell.folder) == kind.inputs
