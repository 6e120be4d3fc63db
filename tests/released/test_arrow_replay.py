"""Arrows take the steps, paths and random seeds that they took in release f2d1104, so that its jobs replay."""

import os
import subprocess
import sys
from pathlib import Path

from tests.released.releases import FOLDER, TODAY, Release, environment

SCRIPT = """
Job:Main()
{
    Array:keys = [1, 1.0, true, "s10", "s2", NULL, 3000000000, [1]];
    MapCollection:rows = ForEach(i in Int.Range(0, 4200))
        => Map(N: i, Key: keys[i % 8], X: Random.Number());
    Array:groups = ForEach(g in Transform.GroupBy(r in rows) => r.Key)
        => Map(Key: g.Item1, Sum: Transform.Sum(r in g.Item2) => r.x);
    MapCollection:few = Transform.Filter(r in rows) => r.X < 0.02 && r.Key != 3000000000 && r["N"] * 2 > 9;
    Array:sorted = ForEach(r in Transform.Sort(s in few, descending: true) => "k" + s.N % 12) => Traced(r.N);
    Array:none = ForEach(r in Transform.Take(rows, 0)) => r.N;
    Try() { Array:lost = ForEach(r in rows + [Map(Other: 1)]) => r.N; } Catch() { Trace(1); }
    Return(groups, sorted, Transform.Max(r in rows) => r.X);
}
Job:Traced(Int:n) { Trace(n); Return(n + Random.Number()); }
"""
RUNNER = """
import sys
from meshwit.lang.%schecker import compile_script
from meshwit.lang.%sinterpreter import Interpreter
from meshwit.plugins.discovery import installed
job = Interpreter(compile_script(sys.argv[1], installed().offer), "Main", [])
while job.ready:
    for request in job.advance():
        if hasattr(request, "path"):
            print(request.path)
print(job.returned, job._meter.steps, job.state.value)
"""


def test_steps_paths_and_seeds_are_stable(tmp_path: Path) -> None:
    released = Release(FOLDER / "f2d1104").unpack(tmp_path / "code")
    old, new = (
        subprocess.check_output(
            [sys.executable, "-c", RUNNER % packages, SCRIPT], env=os.environ | environment(code), text=True
        )
        for code, packages in ((released, ("", "")), (TODAY, ("check.", "runtime.")))
    )
    assert old.endswith("completed\n")
    assert new == old
