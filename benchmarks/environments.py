"""A device with only meshwit joins a caller with numpy, pandas and scikit-learn: `python -m benchmarks.environments`.

Needs Linux, root and a package index, which the two hosts cannot reach. `MESHWIT_BENCH_PYTHON` names another Python
for the second host's peer. Every round starts without caches, on both hosts and for uv.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from importlib.metadata import version
from pathlib import Path
from statistics import median

from benchmarks.ratio import Verdict, at_most, main
from tests.accounts import COPIES
from tests.environments.packages import uv
from tests.mesh.devices import ROOT
from tests.programs.hosts import Shell, own_devices

IMPORTS = "import numpy, pandas, sklearn"
PROGRAM = f"""
{IMPORTS}, meshwit, time

for device in ("d1", "d1", "d0"):
    began = time.perf_counter()
    with meshwit.Executor() as executor:
        there = executor.options(requires=f'peer == "{{device}}"')
        there.submit(lambda: [each.__version__ for each in (numpy, pandas, sklearn)]).result()
        print(time.perf_counter() - began)
"""


def by_hand(folder: Path) -> float:
    pins = [f"{each}=={version(each)}" for each in ("numpy", "pandas", "scikit-learn")]
    uv("venv", "--no-project", "--python", sys.executable, folder)
    began = time.perf_counter()
    uv("pip", "install", "--cache-dir", folder / "cache", "--python", folder, *pins)
    subprocess.run([folder / "bin/python", "-c", IMPORTS], check=True)
    took = time.perf_counter() - began
    shutil.rmtree(folder)
    return took


def first_result(options: argparse.Namespace) -> list[Verdict]:
    def prepare(made) -> None:
        venv = made[1].folder / "venv"
        uv("venv", "--no-project", "--python", os.environ.get("MESHWIT_BENCH_PYTHON", sys.executable), venv)
        uv("pip", "install", "--python", venv, "-e", ROOT)
        made[1].python = str(venv / "bin/python")
        made[1].variables["PATH"] = f"{Path(sys.executable).resolve().parent}:{os.environ['PATH']}"

    ratios, added = [], []
    with (
        tempfile.TemporaryDirectory() as name,
        own_devices(2, Path(name), "--slots", "1", prepare=prepare, variables=COPIES) as made,
    ):
        shell = Shell(Path(name, "work"), made[0])
        for _ in range(options.rounds):
            (shell.folder / "p.py").write_text(PROGRAM)
            plain = by_hand(Path(name, "plain"))
            first, second, matching = map(float, shell("python p.py").stdout.split())
            print(f"uv {plain:.2f} s, first job {first:.2f} s, second {second:.2f} s, matching device {matching:.2f} s")
            ratios.append(first / plain)
            added.append(second - matching)
            for pattern in ("environments", "blobs/??"):
                for path in list(Path(name).glob(f"d?/user/.cache/meshwit/{pattern}")):
                    shutil.rmtree(path)
    return [
        at_most("first result, relative to uv and an import", 1.5, median(ratios), "x"),
        at_most("second job, later than on a matching device", 0.5, median(added), "s"),
    ]


if __name__ == "__main__":
    main([first_result], __doc__)
