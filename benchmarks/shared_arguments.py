"""What it costs that each call gets arguments of its own: `python -m benchmarks.shared_arguments`.

Each time is that of a whole `meshwit run --here` with default settings. Activities read either all of the shared value,
or one part of it.
"""

import argparse
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, main, measure, report

CONTROLLER = """
import numpy as np

from meshwit.plugins import Controller, Double, DoubleCollection, Int, MapCollection, activity
from meshwit.plugins.matrices.controller import Matrix


class Lab(Controller):
    @activity
    def Echo(self, item: Int) -> Double:
        return 1.0

    @activity
    def MakeList(self) -> DoubleCollection:
        return np.ones(100_000).tolist()

    @activity
    def MakeMatrix(self) -> Matrix:
        return np.ones((1000, 12_500))

    @activity
    def MakeTable(self) -> MapCollection:
        return [{"name": f"n{number}", "size": 1.0, "year": 2000} for number in range(10_000)]

    @activity
    def SumList(self, item: Int, values: DoubleCollection) -> Double:
        return sum(values) / len(values)

    @activity
    def PickNumber(self, item: Int, values: DoubleCollection) -> Double:
        return values[item]

    @activity
    def SumMatrix(self, item: Int, matrix: Matrix) -> Double:
        return matrix.mean()

    @activity
    def PickRow(self, item: Int, matrix: Matrix) -> Double:
        return matrix[item].mean()

    @activity
    def SumColumn(self, item: Int, rows: MapCollection) -> Double:
        return sum(row["size"] for row in rows) / len(rows)
"""
LIST, MATRIX = "DoubleCollection:v = Lab.MakeList();", "Matrix:v = Lab.MakeMatrix();"
CASES = {
    "100,000 empty tasks": (100_000, "", "Lab.Echo(i)"),
    "list of 100,000 numbers, all read": (1000, LIST, "Lab.SumList(i, v)"),
    "list of 100,000 numbers, one read": (1000, LIST, "Lab.PickNumber(i, v)"),
    "matrix of 100 MB, all read": (1000, MATRIX, "Lab.SumMatrix(i, v)"),
    "matrix of 100 MB, one row read": (1000, MATRIX, "Lab.PickRow(i, v)"),
    "table of 10,000 rows, one column read": (1000, "MapCollection:v = Lab.MakeTable();", "Lab.SumColumn(i, v)"),
}
"""The number of items, the statement that makes the shared value, and the call, which returns 1."""


def run_job(folder: Path, variables: dict[str, str], count: int) -> None:
    """Run the script in a folder, and check its result."""
    command = [sys.executable, "-m", "meshwit", "run", "--here", "job.wit"]
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    assert done.stdout.split()[-1:] == [f"{count}.0"], done.stdout + done.stderr


def shared_arguments(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        variables = Peers(folder, "Lab", CONTROLLER).environment | {"XDG_CACHE_HOME": str(folder / "cache")}
        for title, (count, making, call) in CASES.items():
            step = f"DoubleCollection:all = Grid.ForEach(i in Int.Range(0, {count})) => {call};"
            (folder / "job.wit").write_text(f"Job:Main() {{ {making} {step} Return(Transform.Sum(all)); }}")
            runs = {"meshwit": partial(run_job, folder, variables, count)}
            report(title, measure(runs, rounds=options.rounds, work=count, unit="tasks/s"))
    return []


if __name__ == "__main__":
    main([shared_arguments], __doc__)
