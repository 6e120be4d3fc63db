"""A mesh of this machine and a booted Debian. Only `python -m tests.systems booted` collects this file.

The scenarios share one machine, since a boot takes minutes. Each can also run alone.
"""

import contextlib
import json
import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from tests.mesh.devices import ROOT
from tests.netlab import Netlab
from tests.systems.booted.computers import PATIENCE_S, Machine, NativeShell, Shell, finish

pytestmark = pytest.mark.rare("a machine that qemu boots")

FILM_OPTIONS = "" if os.environ.get("MESHWIT_TEST_FULL_FILM") else "--frames 12 --width 128 --height 72"
SHARE = """
[global]
map to guest = Bad User
[share]
path = /srv/share
guest ok = yes
read only = no
force create mode = 0666
force directory mode = 0777
"""


def wait_until(is_true: Callable[[], object], what: str) -> None:
    """Poll rarely, since each look starts a command."""
    until = time.monotonic() + PATIENCE_S
    while not is_true():
        assert time.monotonic() < until, f"timed out waiting until {what}"
        time.sleep(5)


def list_peers(shell: Shell) -> dict[str, dict[str, Any]]:
    return {peer["name"]: peer for peer in json.loads(shell.run("meshwit peers --json"))["peers"]}


def wait_for_booted_peer(native: Shell, previous: dict[str, Any] | None = None) -> None:
    """Wait until the machine's peer can work for this device, and is another process than `previous`."""
    started = previous["capabilities"]["peer.started"] if previous else 0

    def is_ready() -> bool:
        peer = list_peers(native).get("booted")
        return peer and peer["state"] == "alive" and peer["own"] and peer["capabilities"]["peer.started"] > started

    wait_until(is_ready, "the machine's peer is up")


def parse_lines(output: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in output.splitlines()]


def read_checksums(shell: Shell, folder: str) -> dict[str, str]:
    """Return the checksum of each file below a folder, except those kept for `undo` on another disk than the home."""
    lines = shell.run(f"cd {folder}; find . -name .meshwit-undo -prune -o -type f -exec md5sum {{}} +").splitlines()
    return {name.removeprefix("./"): checksum for checksum, name in map(str.split, lines)}


def read_frames(video: Path) -> np.ndarray:
    with av.open(video) as container:
        return np.array([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)])


@contextlib.contextmanager
def occupy(native: Shell) -> Iterator[None]:
    """Fill this device's only slot. Otherwise it would finish a short job before the emulated machine has begun."""
    with native.start("exec meshwit each -u --requires home 'echo started; sleep' ::: 1d") as process:
        assert process.stdout.readline() == "started\n"
        yield


@pytest.fixture(scope="module")
def lab():
    with Netlab(1) as lab:
        yield lab


@pytest.fixture(scope="module")
def native(lab, tmp_path_factory):
    shell = NativeShell(lab.host(0), tmp_path_factory.mktemp("home"))
    shell.run("meshwit up --background --name native --slots 1")
    return shell


@pytest.fixture(scope="module")
def machine(lab, native, tmp_path_factory):
    """The machine's user has joined the mesh, and has a background peer."""
    with contextlib.closing(Machine(lab, tmp_path_factory.mktemp("machine"))) as machine:
        machine.boot()
        machine.user.run("loginctl enable-linger")
        token = native.run("meshwit invite --token --mine").strip()
        started = machine.user.run(f"meshwit up --background --mine --json --invite {token}")
        assert json.loads(started)["state"] == "ready"
        wait_for_booted_peer(native)
        yield machine


def test_ordinary_user_joins(machine, native):
    assert machine.user.run("id -u") == "1000\n"
    for shell in (machine.user, native):
        peers = list_peers(shell)
        assert set(peers) == {"native", "booted"}
        assert peers["booted"]["capabilities"]["file_view"]


def test_service_replaces_background_peer_and_survives_reboot(machine, native):
    background = list_peers(native)["booted"]
    machine.user.run("meshwit service install")
    service = list_peers(machine.user)["booted"]
    assert machine.user.run("pgrep -f 'meshwit u[p]'") == machine.user.run("systemctl --user show -P MainPID meshwit")

    machine.reboot()

    wait_for_booted_peer(native, service)  # the user has not logged in
    peers = list_peers(native)
    assert set(peers) == {"native", "booted"}
    assert peers["booted"]["id"] == background["id"]
    assert json.loads(machine.user.run("meshwit service status --json"))["running"]


@pytest.mark.parametrize("worker", ["booted", "native"])
def test_view_serves_the_callers_programs_and_files(machine, native, worker):
    """The program and one input are outside the job's folder, and only the caller has them."""
    caller = native if worker == "booted" else machine.user
    caller.run("""
        mkdir tools view
        echo heading >tools/heading
        printf '%s\\n' '#!/bin/sh' 'sort -r $1 | cat ~/tools/heading - >$1.out' 'gzip -n $1' >tools/report
        chmod +x tools/report
        seq 100 >view/a
        seq 50000 >view/b
        cp -r view view-expected
        cd view-expected
        ~/tools/report a
        ~/tools/report b
    """)
    output = caller.run("cd view; meshwit each --json --requires 'file_view and not home' ~/tools/report ::: a b")
    assert [run["device"] for run in parse_lines(output)] == [worker, worker]
    assert read_checksums(caller, "view") == read_checksums(caller, "view-expected")


def test_readme_film(machine, native):
    shutil.copytree(ROOT / "examples", native.home / "film" / "examples")
    render = f"cd film; exec meshwit run examples/film.wit {FILM_OPTIONS}"

    def count_frames() -> dict[str, int]:
        jobs = json.loads(native.run("meshwit jobs --json"))["jobs"]
        return next((job["peers"] for job in jobs if job["name"] == "MakeFilm"), {})

    with contextlib.ExitStack() as stack:
        with occupy(native):
            job = stack.enter_context(native.start(render))
            wait_until(lambda: job.poll() is not None or count_frames().get("booted"), "the machine renders a frame")
        finish(job)
    counts = count_frames()
    print("frames by device:", counts)
    native.run(f"{render} --here --out expected")

    frames = read_frames(native.home / "film" / "film.mp4")
    expected = read_frames(native.home / "film" / "expected" / "film.mp4")
    assert counts["booted"] and counts["native"]
    assert np.array_equal(frames, expected)


def test_readme_each(machine, native):
    example = 'meshwit each ffmpeg -v error -i "{}" -crf 28 "{.}.mp4" ::: *.mov'
    assert example in (ROOT / "README.md").read_text()
    assert not machine.user.succeeds("command -v ffmpeg")
    native.run("""
        mkdir clips clips-expected
        for n in 1 2 3 4 5 6; do
            ffmpeg -v error -f lavfi -i testsrc=size=160x90:duration=1 -vf hue=h=${n}0 -pix_fmt yuv420p clips/$n.mov
            ffmpeg -v error -i clips/$n.mov -crf 28 clips-expected/$n.mp4
        done
    """)
    clips = native.home / "clips"

    with contextlib.ExitStack() as stack:
        with occupy(native):
            job = stack.enter_context(native.start(f"cd clips; exec {example} 2>&1"))
            wait_until(lambda: job.poll() is not None or any(clips.glob("*.mp4")), "the machine converts a clip")
        summary = finish(job).splitlines()[-1]

    print(summary)
    assert "on booted" in summary and "on native" in summary
    for expected in (native.home / "clips-expected").iterdir():
        assert np.array_equal(read_frames(clips / expected.name), read_frames(expected))


@pytest.fixture(scope="module")
def share(machine):
    """All files on this share seem to belong to root, so the user may write them but not set their mode or times."""
    machine.root.run(f"""
        install -d -m 777 /srv/share /mnt/nas
        echo '{SHARE}' >/etc/samba/smb.conf
        systemctl start smbd
        mount -t cifs //127.0.0.1/share /mnt/nas -o guest,file_mode=0777,dir_mode=0777
    """)


def test_outputs_reach_smb_share_without_uid(machine, share):
    change = "sort a >out; mkdir new; tac a >new/out; echo more >>old; rm a"
    commands = {
        "expected": change,
        "home": f"meshwit each --requires home ::: '{change}'",
        "remote": f"meshwit each --requires 'not home' ::: '{change}'",
    }
    for name, command in commands.items():
        machine.user.run(f"mkdir /mnt/nas/{name}; cd /mnt/nas/{name}; seq 20 >a; seq 3 >old; {command}")
    expected, *results = (read_checksums(machine.root, f"/srv/share/{name}") for name in commands)
    assert set(expected) == {"out", "new/out", "old"}
    assert results == [expected, expected]


def test_blocks_stay_off_a_home_on_smb(machine, share):
    program = "from meshwit.peer.cache.block_folder import *\nwith open_block_folder() as folder: print(folder)"
    local, network, chosen = (
        machine.user.run(f"{variable} /opt/meshwit/bin/python -c '{program}'").strip()
        for variable in ("", "HOME=/mnt/nas", "MESHWIT_CACHE=/mnt/nas")
    )
    assert (local, chosen) == ("/home/user/.cache/meshwit/blocks", "/mnt/nas/blocks")
    assert network.startswith("/tmp/")
    assert not machine.user.succeeds(f"test -e {network}")


def test_cache_budget_follows_quota(machine):
    machine.root.run("""
        mkfs.ext4 -q -O quota /srv/limited 2G
        mount --mkdir -o loop,usrquota,grpquota /srv/limited /mnt/limited
        install -d -o user -g user /mnt/limited/cache
        setquota -u user 0 40M 0 0 /mnt/limited
    """)
    variable = "MESHWIT_CACHE=/mnt/limited/cache"

    def read_budget_mib() -> int:
        return round(json.loads(machine.user.run(f"{variable} meshwit cache --json"))["effective_budget_bytes"] / 2**20)

    assert read_budget_mib() == 20
    machine.root.run("setquota -g user 24M 0 0 0 /mnt/limited")
    assert read_budget_mib() == 12

    # With the quotas gone, only the refused write can explain the budget, as on a disk whose quota cannot be read.
    program = "from meshwit.files.blob_store import *; BlobStore(user_folder()).put(bytes(50_000_000))"
    assert not machine.user.succeeds(f"{variable} /opt/meshwit/bin/python -c '{program}'")
    machine.root.run("for kind in -u -g; do setquota $kind user 0 0 0 0 /mnt/limited; done")
    assert 19 <= read_budget_mib() < 30


def test_power_cut_leaves_whole_runs_and_undo_restores_all(machine):
    """`gzip --synchronous` alone never loses a file in a power cut, so it must not with meshwit."""
    user = machine.user
    user.run("mkdir cut; cd cut; seq 600000 | split -l 2000; sync")
    originals = read_checksums(user, "cut")

    # Another program's sync makes ext4 store the renames so far, but not the contents of the renamed files.
    script = """
        cd cut
        meshwit each gzip --synchronous ::: x* >&2 &
        until [ $(ls | grep -c '[.]gz$') -ge 10 ]; do kill -0 $!; sleep 1; done
        dd if=/etc/hostname of=../other conv=fsync status=none
        echo running
        wait
    """
    with user.start(script) as job:
        assert job.stdout.readline() == "running\n"
        machine.cut_power()
    machine.boot()

    # A peer recovers the folder as it starts. If the service is installed, it is starting already.
    user.run("""
        systemctl --user -q is-enabled meshwit || meshwit up --background
        until meshwit peers; do sleep 30; done
    """)
    names = read_checksums(user, "cut")
    applied = sum(name.endswith(".gz") for name in names)
    print(f"{applied} of {len(originals)} runs were applied")
    assert 0 < applied < len(originals)
    assert sorted(name.removesuffix(".gz") for name in names) == sorted(originals)
    user.run("cp -r cut unpacked; gunzip unpacked/*.gz")
    assert read_checksums(user, "unpacked") == originals

    [job] = [job for job in json.loads(user.run("meshwit undo --json"))["jobs"] if job["folder"].endswith("/cut")]
    user.run(f"meshwit undo {job['id']}")
    assert read_checksums(user, "cut") == originals
