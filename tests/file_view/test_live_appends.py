"""Each line of a live log arrives once. The view and the commits are real, and a function stands for their link."""

import contextlib
import os
import subprocess
import sys

import pytest

if sys.platform != "linux":
    pytest.skip("live files need a file view", allow_module_level=True)

from meshwit.files.blob_store import BlobStore
from meshwit.system.mounting.device_paths import list_device_paths
from meshwit.system.mounting.launcher_client import LauncherLink
from meshwit.workspace.entries import ContentPacker
from meshwit.workspace.file_view.caller_files import CallerFiles
from meshwit.workspace.file_view.live.commits import LiveCommits
from meshwit.workspace.file_view.live.publisher import LiveRoute
from meshwit.workspace.file_view.mounted_view import MountedView, ViewShape
from meshwit.workspace.live_paths import LivePaths
from tests.file_view.user_hosts import require_views

pytestmark = pytest.mark.processes

SEND = "echo > ../scratch; mv ../scratch state"
"""Renaming a checkpoint into place sends the logs too, without waiting for a tick."""


@pytest.fixture
def work(tmp_path, monkeypatch):
    require_views()
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    for name in ("work", "plain"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "log").write_text("earlier\n")
    return tmp_path / "work"


def run_live(work, command, deliver):
    """Run a command whose whole folder is live. For each message, `deliver` gets a function that applies it."""
    folder, store = os.fsencode(work), BlobStore(work.parent / "blobs")
    commits = LiveCommits(folder, store, "job", "")
    paths = list_device_paths(os.geteuid(), is_home=True)
    shape = ViewShape("home", os.geteuid(), os.getegid(), paths, has_live_paths=True)
    with contextlib.closing(MountedView(LauncherLink.start(), shape, CallerFiles(), work.parent, folder)) as view:
        view.live.route = LiveRoute(LivePaths((folder,)), store, lambda *sent: deliver(lambda: commits.commit(*sent)))
        assert view.launcher.spawn(["/bin/sh", "-ec", command], work, os.environ, [0, 1, 2]).wait() == 0
        view.live.finish(has_succeeded=True, has_processes=False)
        assert view.finish(ContentPacker(store), has_processes=False).observations.fault is None
    assert not list(store.folder.glob("??/*"))


@pytest.mark.parametrize("has_arrived", [True, False], ids=["answer-lost", "message-lost"])
@pytest.mark.parametrize(
    "command",
    [
        f"echo a >> log; {SEND}",
        f"exec >> log; echo a; {SEND}; echo b",
        f"seq 300000 >> log; {SEND}; seq 100000 >> log",
        f"echo a >> log; {SEND}; printf X | dd of=log bs=1 seek=8 conv=notrunc",
        f"echo a >> log; {SEND}; echo b > log; echo c >> log",
    ],
)
def test_log_ends_as_with_sh_after_a_lost_connection(work, command, has_arrived):
    losses = [ConnectionResetError()]

    def deliver(apply):
        if has_arrived or not losses:
            apply()
        if losses:
            raise losses.pop()

    run_live(work, command, deliver)
    subprocess.run(["sh", "-ec", command], cwd=work.parent / "plain", check=True)
    assert (work / "log").read_bytes() == (work.parent / "plain/log").read_bytes()


@pytest.mark.parametrize(
    "command",
    [
        "touch -c log; echo own >> log",
        "chmod 600 log; echo own >> log",
        f"echo own >> log; {SEND}; chmod 640 log",
    ],
)
def test_new_attributes_keep_the_lines_of_other_tasks(work, command):
    lines = ["other\n"]

    def deliver(apply):
        with (work / "log").open("a") as log:
            log.writelines(lines)
        lines.clear()
        apply()

    run_live(work, command, deliver)
    subprocess.run(["sh", "-ec", command], cwd=work.parent / "plain", check=True)
    assert (work / "log").read_text() == "earlier\nother\nown\n"
    assert (work / "log").stat().st_mode == (work.parent / "plain/log").stat().st_mode
