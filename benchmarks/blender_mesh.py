"""Blender animations on a mesh: `python -m benchmarks.blender_mesh`.

- Makespan over devices of different speed. Four render small frames with real Blenders. Each waits at the end of a
  frame until it has taken as long as on its machine. The best makespan is that of a schedule that knows all durations
  and gives out whole frames. It counts from the first frame that begins to the last one that ends.
- What crosses to a device when one of several textures has changed.
- Memory of a device after many frames against that after a few: of its peer, worker processes and Blender.
"""

import argparse
import io
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import msgspec
import platformdirs
import psutil
from PIL import Image

from benchmarks.blender_frames import run_blender
from benchmarks.ratio import Verdict, at_most, main
from meshwit.bench.fingerprint import hardware
from meshwit.bench.score_cache import History
from meshwit.bench.scores import Measured
from meshwit.plugins.blender.installations import installed_blenders
from tests.mesh.devices import Device, devices, open_mesh

SPEEDS = (850.0, 620.0, 340.0, 200.0)
FASTEST_S = 2.0
"""For a frame on the fastest device."""
FRAMES = 240
MORE_MAX = 1.02
OWN_BYTES_MAX = 1.1
FEW, MANY = 10, 500
MORE_MEMORY_MAX = 1.1
MAKE = """
import bpy
scene = bpy.context.scene
scene.render.engine, scene.cycles.samples, scene.cycles.use_denoising = "CYCLES", 1, False
scene.render.resolution_x = scene.render.resolution_y = 16
scene.frame_start, scene.frame_end = 1, {frames}
scene.render.filepath = "//frames/"
bpy.ops.wm.save_as_mainfile(filepath={blend!r})
"""
LAST = """
import bpy, json, time
began = [0.0]
@bpy.app.handlers.persistent
def begin(scene, *_):
    began[0] = time.time()
@bpy.app.handlers.persistent
def end(scene, *_):
    time.sleep(max(0.0, began[0] + {frame_s} - time.time()))
    with open("{log}", "a") as log:
        log.write(json.dumps([scene.frame_current, began[0], time.time()]) + "\\n")
bpy.app.handlers.render_init.append(begin)
bpy.app.handlers.render_complete.append(end)
"""


def blender_mesh(_options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, devices(len(SPEEDS), Path(name)) as (_, made):
        folder = Path(name)
        blend = folder / "film.blend"
        run_blender(folder, MAKE.format(frames=FRAMES, blend=str(blend)))
        logs = [folder / f"{number}.log" for number in range(len(SPEEDS))]
        for device, speed, log in zip(made, SPEEDS, logs, strict=True):
            _emulate(device, speed, log)
        open_mesh(made)
        made[0].run_ok("render", str(blend), patience_s=3600.0)
        frames = [json.loads(line) for log in logs for line in log.read_text().splitlines()]
        took = max(end for _, _, end in frames) - min(begin for _, begin, _ in frames)
        shares = [len(log.read_text().splitlines()) for log in logs]
        print(f"{took:.1f} s, at best {_best_s():.1f} s; frames of each device: {shares}", flush=True)
        return [
            at_most(f"{FRAMES} frames over {len(SPEEDS)} devices: time over the best", MORE_MAX, took / _best_s(), "")
        ]


def _emulate(device: Device, speed: float, log: Path) -> None:
    """Have frames last on a device as long as on a machine of that speed."""
    log.touch()
    code = device.folder / "last.py"
    code.write_text(LAST.format(frame_s=FASTEST_S * SPEEDS[0] / speed, log=log))
    wrapper = device.folder / "blender"
    wrapper.write_text(f'#!/bin/sh\nexec {installed_blenders()[0].command[-1]} --python {code} "$@"\n')
    wrapper.chmod(0o755)
    device.blender = str(wrapper)
    known = Path(platformdirs.user_cache_dir("meshwit", appauthor=False)) / "programs"
    for reported in known.iterdir():  # what the wrapped Blender said; to ask it four times at once takes long
        answer = json.loads(reported.read_bytes())[installed_blenders()[0].command[-1]][1]
        status = wrapper.stat()
        own = device.cache / "programs" / reported.name
        own.parent.mkdir(parents=True, exist_ok=True)
        own.write_text(json.dumps({str(wrapper): [[status.st_size, status.st_mtime_ns], answer]}))
    measured = Measured(
        single_per_s=speed,
        all_per_s=2 * speed,
        memory_gb_s=20.0,
        disk_mb_s=1000.0,
        gpu_tflops=0.0,
        cores=2,
        measured_at=time.time(),
        took_s=1.0,
    )
    history: History = {hardware().fingerprint: [measured]}
    (device.cache / "bench" / "scores.json").write_bytes(msgspec.json.encode(history))


def _best_s() -> float:
    """The shortest time in which the devices can make all frames, if each makes whole ones."""
    each_s = [FASTEST_S * SPEEDS[0] / speed for speed in SPEEDS]
    ends = sorted(one * count for one in each_s for count in range(1, FRAMES + 1))
    return ends[FRAMES - 1]


def changed_texture(_options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, devices(2, Path(name)) as (_, made):
        folder = Path(name)
        textures = [folder / f"{number}.bmp" for number in range(3)]
        for texture in textures:
            texture.write_bytes(_noise())
        blend = folder / "film.blend"
        load = "".join(f"bpy.data.images.load({str(each)!r}).use_fake_user = True\n" for each in textures)
        run_blender(folder, MAKE.format(frames=1, blend=str(blend)).replace("scene = ", f"{load}scene = ", 1))
        _emulate(made[1], SPEEDS[0], folder / "log")
        open_mesh(made)
        made[0].run_ok("render", str(blend))
        textures[1].write_bytes(_noise())
        before = _received(made[1])
        made[0].run_ok("render", str(blend))
        ratio = (_received(made[1]) - before) / textures[1].stat().st_size
        return [at_most("one of three textures changed: bytes received over its own", OWN_BYTES_MAX, ratio, "")]


def memory(_options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, devices(1, Path(name)) as (_, [device]):
        folder = Path(name)
        blend = folder / "film.blend"
        run_blender(folder, MAKE.format(frames=MANY, blend=str(blend)))
        os.environ.pop("MESHWIT_BLENDER", None)
        device.blender = installed_blenders()[0].command[-1]
        open_mesh([device])
        render = [sys.executable, "-m", "meshwit", "render", str(blend)]
        command = device.host.popen(render, env=device.environment, stdout=subprocess.DEVNULL)
        used: dict[int, int] = {}
        while command.poll() is None:
            count = len(list((folder / "frames").glob("*.png")))
            assert device.peer is not None
            if count >= (MANY - FEW if FEW in used else FEW):
                used.setdefault(FEW if FEW not in used else MANY, _memory(device.peer.pid))
            time.sleep(0.05)
        print({count: f"{size / 1e6:.0f} MB" for count, size in used.items()}, flush=True)
        return [
            at_most(f"memory after {MANY} frames over that after {FEW}", MORE_MEMORY_MAX, used[MANY] / used[FEW], "")
        ]


def _memory(pid: int) -> int:
    """Of a process and all that it started; what they share counts once."""
    peer = psutil.Process(pid)
    return sum(each.memory_full_info().pss for each in (peer, *peer.children(recursive=True)))


def _noise() -> bytes:
    """A picture that does not compress."""
    picture = io.BytesIO()
    Image.frombytes("RGB", (2048, 1024), os.urandom(2048 * 1024 * 3)).save(picture, "BMP")
    return picture.getvalue()


def _received(device: Device) -> int:
    return int(device.host.run(["cat", "/sys/class/net/eth0/statistics/rx_bytes"]))


if __name__ == "__main__":
    main([changed_texture, memory, blender_mesh], __doc__)
