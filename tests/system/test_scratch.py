"""Where the files of tasks go if a temporary folder is unfit for them."""

import contextlib
import json
import os
import subprocess
import sys

import pytest

from meshwit.peer.exec.shared_directory import sweep
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import ROOT, wait_for
from tests.netlab import command, require_netlab
from tests.programs.hosts import PATH

pytestmark = pytest.mark.processes


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "mounts",
    [
        "mount -t tmpfs -o size=1m none /var/tmp",
        "mount --bind /var/tmp /var/tmp; mount -o remount,bind,noexec /var/tmp",
        "mount -t tmpfs -o size=1m none $TMPDIR; mount -t tmpfs -o size=1m none /var/tmp",
    ],
)
def test_runs_work_with_unusable_temporary_folder(tmp_path, mounts):
    require_netlab()
    for name in ("work", "tmp"):
        (tmp_path / name).mkdir()
    (script := tmp_path / "work" / "solve.sh").write_text("#!/bin/sh\nhead -c 3000000 /dev/zero >big; wc -c <big")
    script.chmod(0o755)
    variables = {"TMPDIR": "tmp", "MESHWIT_HOME": "home", "XDG_CACHE_HOME": "cache"}
    environment = os.environ | {name: str(tmp_path / folder) for name, folder in variables.items()}
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", f"{mounts}; {sys.executable} -m meshwit each ./solve.sh ::: 1"],
        env=environment | {"PATH": PATH, "PYTHONPATH": str(ROOT)},
        cwd=script.parent,
        capture_output=True,
    )
    assert (done.returncode, done.stdout) == (0, b"3000000\n"), done.stderr


def test_the_read_only_files_of_a_crashed_peer_are_removed(tmp_path):
    crash = """if True:
        import os, pathlib, sys
        from meshwit.peer.exec.shared_directory import ProcessDirectory
        directory = ProcessDirectory(pathlib.Path(sys.argv[1]))
        (inner := directory.path / "module").mkdir()
        (inner / "file").touch(0o400)
        inner.chmod(0o500)
        os._exit(0)"""
    subprocess.run([sys.executable, "-c", crash, tmp_path], cwd=ROOT, check=True)
    assert list(tmp_path.iterdir())
    sweep(tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize(
    ("variable", "fill"),
    [
        ("MESHWIT_SCRATCH", "cat /dev/zero > small/large"),
        ("MESHWIT_SCRATCH", "cd small && seq 100 | xargs touch"),
        ("MESHWIT_CACHE", "cat /dev/zero > small/large"),
    ],
    ids=["scratch", "no inodes", "cache"],
)
def test_doctor_names_a_full_disk_and_its_variable_without_a_peer(tmp_path, variable, fill):
    require_netlab()
    (tmp_path / "small").mkdir()
    variables = {variable: str(tmp_path / "small"), "MESHWIT_HOME": str(tmp_path / "home"), "PYTHONPATH": str(ROOT)}
    line = f"mount -t tmpfs -o size=4m,nr_inodes=50 none small; ({fill}); {sys.executable} -m meshwit doctor --json"
    done = subprocess.run(
        ["unshare", "--mount", "--net", "sh", "-c", line], env=os.environ | variables, cwd=tmp_path, capture_output=True
    )
    (finding,) = (each for each in json.loads(done.stdout)["findings"] if each["what"].startswith("disk"))
    assert finding["what"] == f"disk: {tmp_path / 'small'} is full" and f"with {variable}, " in finding["do"]


@pytest.mark.long
def test_a_workers_full_scratch_disk_is_reported_there_and_by_its_caller():
    def prepare(desk):
        desk.devices[1].variables["MESHWIT_SCRATCH"] = str(small := desk.base / "small")
        small.mkdir()
        command("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", str(small))
        mounts.callback(command, "umount", "--lazy", str(small))

    require_netlab()
    with contextlib.ExitStack() as mounts, desk_of(2, prepare=prepare) as desk, mounts:
        caller, worker = desk.devices
        with pytest.raises(OSError, match="No space"):
            (desk.base / "small/large").write_bytes(bytes(5_000_000))
        assert f"disk: {desk.base / 'small'} is full" in (findings := worker.run("doctor").stdout)
        assert "MESHWIT_SCRATCH" in findings
        wait_for(lambda: "full disk" in caller.peers()["d1"]["note"], "the caller knows", caller, worker)
        assert "disk: full on d1" in caller.run("doctor").stdout
        (desk.base / "small/large").unlink()
        wait_for(lambda: "full disk" not in caller.peers()["d1"]["note"], "the notice ends", caller, worker)


@pytest.mark.long
def test_a_full_scratch_folder_is_named(tmp_path):
    require_netlab()
    for name in ("work", "small"):
        (tmp_path / name).mkdir()
    variables = {"MESHWIT_SCRATCH": "small", "MESHWIT_HOME": "home", "XDG_CACHE_HOME": "cache"}
    environment = os.environ | {name: str(tmp_path / folder) for name, folder in variables.items()}
    each = f"{sys.executable} -m meshwit each 'head -c {{}} /dev/zero >big' ::: 3000000"
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", f"mount -t tmpfs -o size=1m none $MESHWIT_SCRATCH; {each}"],
        env=environment | {"PYTHONPATH": str(ROOT), "MESHWIT_FILE_VIEW": "off"},  # a view repeats the run in place
        cwd=tmp_path / "work",
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1 and f"the disk of {tmp_path / 'small'}" in done.stderr, done.stderr
