"""Processor time of rendered frames against that of Blender alone: `python -m benchmarks.blender_frames`.

The scene is Blender's new file, set to Cycles on the processor. The peer is up already. All processes of meshwit and
Blender count from the command on, with their starts. The least of all rounds counts, as others may use the machine.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil

from benchmarks.ratio import Verdict, at_most, main
from meshwit.plugins.blender.installations import host_command, installed_blenders
from tests.mesh.devices import Device, devices

FRAMES = 20
WIDTH, HEIGHT = 640, 360
MORE_MAX = 1.05
MAKE = """
import bpy, sys, _cycles
scene = bpy.context.scene
scene.render.engine = "CYCLES"
scene.cycles.use_denoising = _cycles.with_openimagedenoise
scene.render.resolution_x, scene.render.resolution_y = {width}, {height}
scene.frame_start, scene.frame_end = 1, {frames}
scene.render.filepath = "//frames/"
bpy.ops.wm.save_as_mainfile(filepath={blend!r})
"""
OWN = """
import bpy
bpy.ops.wm.open_mainfile(filepath={blend!r})
bpy.context.scene.render.filepath = "//own/"
bpy.ops.render.render(animation=True)
"""


def blender_frames(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, devices(1, Path(name)) as (_, [device]):
        folder = Path(name)
        blend = folder / "new.blend"
        run_blender(folder, MAKE.format(frames=FRAMES, width=WIDTH, height=HEIGHT, blend=str(blend)))
        os.environ.pop("MESHWIT_BLENDER", None)
        device.blender = os.pathsep.join(each.command[-1] for each in installed_blenders()[:1])
        device.up("--open")
        device.wait_until_up()
        own, whole = [], []
        for _ in range(options.rounds):
            own.append(run_blender(folder, OWN.format(blend=str(blend))))
            whole.append(_meshwit(device, blend))
            print(f"Blender {own[-1]:.1f} s, meshwit {whole[-1]:.1f} s", flush=True)
        ratio = min(whole) / min(own)
        return [at_most(f"{FRAMES} frames of a new file: processor time over Blender's own", MORE_MAX, ratio, "")]


def run_blender(folder: Path, script: str) -> float:
    """Run a script in Blender; the processor time of that."""
    (folder / "script.py").write_text(script)
    before = os.times()
    subprocess.run(
        host_command(installed_blenders()[0].command, folder / "script.py"), check=True, stdout=subprocess.DEVNULL
    )
    after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system


def _meshwit(device: Device, blend: Path) -> float:
    assert device.peer is not None
    before = _worked(device.peer.pid) + sum(os.times()[2:4])
    command = [sys.executable, "-m", "meshwit", "render", str(blend), "--again", "all"]
    done = device.host.popen(command, env=device.environment, stdout=subprocess.DEVNULL)
    if done.wait():
        raise RuntimeError(device.read_log())
    return _worked(device.peer.pid) + sum(os.times()[2:4]) - before


def _worked(pid: int) -> float:
    """Processor time of a process and all that it started, also of those that have ended."""
    peer = psutil.Process(pid)
    return sum(sum(each.cpu_times()[:4]) for each in (peer, *peer.children(recursive=True)))


if __name__ == "__main__":
    main([blender_frames], __doc__)
