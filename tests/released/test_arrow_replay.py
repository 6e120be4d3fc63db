"""Arrows take the steps, paths and random seeds that they took in release f2d1104, so that its jobs replay."""

from meshwit.lang.check.checker import compile_script
from meshwit.lang.runtime.interpreter import Interpreter
from meshwit.plugins.discovery import installed
from tests.released.releases import FOLDER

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


def test_steps_paths_and_seeds_are_stable() -> None:
    job, lines = Interpreter(compile_script(SCRIPT, installed().offer), "Main", []), []
    while job.ready:
        lines += [str(request.path) for request in job.advance() if hasattr(request, "path")]
    lines.append(f"{job.returned} {job._meter.steps} {job.state.value}")
    assert lines == (FOLDER / "f2d1104" / "arrow_replay.txt").read_text(encoding="utf-8").splitlines()
