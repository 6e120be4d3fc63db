"""Work of one device that grows: small files, and a long list of results: `python -m benchmarks.local_work`.

Whole runs of `meshwit run --here` are measured, at a tenth and at full size: the time beyond that of an empty run, and
the memory of the command. Both may grow as the work does, and no faster. The fastest of all rounds counts.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.ratio import Verdict, at_most, main

FILES = 100_000
FILE_BYTES = 10_000
FILES_PER_S = 5_000
VALUES = 1_000_000
VALUES_PER_S = 100_000
GROWTH = 12.0
"""Most times the cost of ten times the work: the rest is noise."""
HASHES = """\
Job:Main(Int:count)
{
    StringCollection:hashes = Grid.ForEach(number in Int.Range(0, count)) => Files.Hash("files/" + number);
    Return(hashes.Count);
}
"""
LIST = """\
Job:Main(Int:count)
{
    LongCollection:values = Grid.ForEach(number in Int.Range(0, count)) => Long(number);
    Return(values);
}
"""


class Cost(NamedTuple):
    """Cost of one run: seconds in all, those of all processors, and the memory of the command."""

    seconds: float
    worked: float
    megabytes: float


def local_work(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "files").mkdir()
        for number in range(FILES):
            (folder / "files" / str(number)).write_bytes(b"%d," % number * (FILE_BYTES // len(b"%d," % number)))
        os.sync()  # else the system writes this gigabyte during the first runs
        return [
            *_grown(folder, f"hashes of {FILE_BYTES // 1000} kB files", HASHES, FILES, FILES_PER_S, options.rounds),
            *_grown(folder, "values in a result", LIST, VALUES, VALUES_PER_S, options.rounds),
        ]


def _grown(folder: Path, what: str, script: str, count: int, rate: int, rounds: int) -> list[Verdict]:
    """Measure a script at a tenth and at full size."""
    (folder / "work.wit").write_text(script)
    start, tenth, full = (_least(folder, size, rounds) for size in (0, count // 10, count))
    first, whole = (each.seconds - start.seconds for each in (tenth, full))
    little, much = (each.worked - start.worked for each in (tenth, full))
    more, most = (each.megabytes - start.megabytes for each in (tenth, full))
    print(f"{what}: {count // 10:,} in {first:.2f} s and {more:.0f} MB, {count:,} in {whole:.2f} s and {most:.0f} MB")
    print(f"processor time: {little:.2f} s, {much:.2f} s")
    print(f"beyond a start of {start.seconds:.2f} s and {start.megabytes:.0f} MB\n")
    return [
        at_most(f"{count // 10:,} {what}, beyond the start", count / 10 / rate, first, "s"),
        at_most(f"{count:,} {what}, beyond the start", count / rate, whole, "s"),
        at_most(f"memory for {count:,} {what}, in bytes each", 500, most * 1e6 / count, "B"),
        at_most(f"processor time for ten times the {what}", GROWTH, much / max(little, 1e-3), "x"),
    ]


def _least(folder: Path, count: int, rounds: int) -> Cost:
    costs = [_cost(folder, count) for _ in range(rounds)]
    return Cost(*map(min, zip(*costs, strict=True)))


def _cost(folder: Path, count: int) -> Cost:
    command = [sys.executable, "-m", "meshwit", "run", "work.wit", "--here", "--quiet", "--count", str(count)]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1]), "MESHWIT_HOME": str(folder / "home")}
    started = time.perf_counter()
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL) as process:
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        raise RuntimeError(f"`{' '.join(command)}` ended with {process.returncode}")
    worked = used.ru_utime + used.ru_stime
    return Cost(time.perf_counter() - started, worked, used.ru_maxrss / (1e6 if sys.platform == "darwin" else 1e3))


if __name__ == "__main__":
    main([local_work], __doc__)
