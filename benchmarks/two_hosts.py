"""Counts words on two hosts without a shared disk: `python -m benchmarks.two_hosts`, on Linux as root.

Compares the bytes that reach the second host with the size of the files that it counted. The job has no standby, whose
copy of the results would be counted too.
"""

import argparse
import contextlib
import tempfile
from pathlib import Path

from benchmarks.ratio import Verdict, at_most, main
from benchmarks.word_count import SCRIPTS, write_files
from tests.mesh.devices import Device, devices, open_mesh

FILES = 20_000


def received_bytes(device: Device) -> int:
    lines = device.host.run(["cat", "/proc/net/dev"]).splitlines()
    return next(int(line.partition(":")[2].split()[0]) for line in lines if "eth0:" in line)


def two_hosts(_: argparse.Namespace) -> list[Verdict]:
    verdicts = []
    with tempfile.TemporaryDirectory() as name, devices(2, Path(name)) as (_lab, (home, other)):
        folder = other.hidden = Path(name, "documents")
        folder.mkdir()
        with contextlib.chdir(folder):
            write_files(range(FILES))
        file_bytes = sum(each.stat().st_size for each in folder.rglob("*.txt")) / FILES
        open_mesh([home, other], "--slots", "1")
        for script in SCRIPTS:
            before = received_bytes(other)
            home.run_ok("run", str(folder / f"{script}.wit"), "--root", str(folder), "--standbys", "0", patience_s=600)
            received, shares = received_bytes(other) - before, home.get("jobs")[0]["peers"]
            print(
                f"{script}: {shares}; {received / 1e6:.1f} MB sent, of {FILES * file_bytes / 1e6:.1f} MB in the folder"
            )
            ratio = received / (shares[other.name] * file_bytes)
            verdicts.append(at_most(f"{script}: bytes sent per byte counted, headers included", 1.15, ratio, "x"))
    return verdicts


if __name__ == "__main__":
    main([two_hosts], __doc__)
