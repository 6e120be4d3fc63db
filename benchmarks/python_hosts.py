"""Python on two hosts without a shared disk: `python -m benchmarks.python_hosts`, on Linux as root.

Counts the bytes that a function over image files receives, and times `meshwit train` against torchrun started by hand
on both hosts, if torch is installed.
"""

import argparse
import os
import shutil
import tempfile
from importlib.util import find_spec
from pathlib import Path

from PIL import Image

from benchmarks.ratio import Verdict, at_most, main, measure, report, row_of
from benchmarks.two_hosts import received_bytes
from tests.accounts import COPIES
from tests.mesh.devices import ROOT
from tests.programs.hosts import Shell, own_devices

FILES = 2000
PROGRAM = f"""
import os, meshwit
from PIL import Image, ImageFilter

def measure(n):
    Image.open(f"img/{{n:04}}.png").filter(ImageFilter.MedianFilter())
    return "/d1/" in os.environ["MESHWIT_HOME"]

print(sum(meshwit.map(measure, range({FILES}))))
"""


def image_files(_: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, own_devices(2, Path(name), "--slots", "1", variables=COPIES) as made:
        shell = Shell(Path(name, "work"), made[0])
        (images := shell.folder / "img").mkdir()
        for number in range(FILES):
            Image.frombytes("RGB", (128, 128), os.urandom(3 * 128 * 128)).save(images / f"{number:04}.png")
        (shell.folder / "p.py").write_text(PROGRAM)
        before, there = received_bytes(made[1]), int(shell("python p.py").stdout)
        print(f"{there} of {FILES} calls ran on the second host")
        ratio = (received_bytes(made[1]) - before) / (there * (images / "0000.png").stat().st_size)
    return [at_most("bytes sent per byte read, headers included", 1.15, ratio, "x")]


def training(options: argparse.Namespace) -> list[Verdict]:
    if not find_spec("torch"):
        return []
    with tempfile.TemporaryDirectory() as name, own_devices(2, Path(name), "--slots", "1", variables=COPIES) as made:
        shells, weights = [Shell(Path(name, "work"), each) for each in made], set()
        shutil.copy(ROOT / "examples" / "training" / "ddp.py", shells[0].folder)
        torchrun = "GLOO_SOCKET_IFNAME=eth0 OMP_NUM_THREADS=1 python -m torch.distributed.run"
        torchrun += f" --master-addr {made[0].host.address}"

        def run(*lines: str) -> None:
            for process in [shell.start(line) for shell, line in zip(shells, lines, strict=False)]:
                shells[0].finish(process)
            weights.add((file := shells[0].folder / "checkpoint.pt").read_bytes())
            file.unlink()

        by_hand = [f"{torchrun} --nnodes 2 --node-rank {rank} ddp.py" for rank in (0, 1)]
        contestants = {"torchrun": lambda: run(*by_hand), "meshwit": lambda: run("meshwit train ddp.py")}
        rows = measure(contestants, rounds=options.rounds, work=1, unit="runs/s")
    report("ddp.py on two hosts", rows)
    later = row_of(rows, "meshwit")["median_s"] - row_of(rows, "torchrun")["median_s"]
    return [at_most("later than torchrun", 3, later, "s"), at_most("different checkpoints", 1, len(weights), "")]


if __name__ == "__main__":
    main([image_files, training], __doc__)
