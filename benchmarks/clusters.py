"""1,000 tasks of 20 ms on peers inside Dask and Ray, against their own maps: `python -m benchmarks.clusters`.

On Linux as root. Each cluster has two slots on another host. Peers occupy these slots, so the two sides run one after
the other. Each side's first map is not counted.
"""

import argparse
import statistics
import tempfile
from pathlib import Path

from benchmarks.ratio import Verdict, at_most, main
from tests.mesh.devices import devices, open_mesh
from tests.programs import real_clusters
from tests.programs.hosts import Shell

MAPS = {
    "dask": "import distributed as d; c = d.Client(sys.argv[1]); run = lambda x: c.gather(c.map(f, x, pure=False))",
    "ray": "import ray; ray.init(sys.argv[1]); g = ray.remote(f); run = lambda x: ray.get([g.remote(n) for n in x])",
    "meshwit": "import meshwit; e = meshwit.Executor(requires='not home'); run = lambda x: list(e.map(f, x))",
}
PROGRAM = """import sys, time, timeit
def f(n): time.sleep(0.02)
{}
run(range(200))
print(*timeit.repeat(lambda: run(range(1000)), number=1, repeat={}))
"""


def _compare(kind: str, rounds: int) -> Verdict:
    with tempfile.TemporaryDirectory() as name, devices(2, Path(name)) as (_, (home, node)):
        arguments, shell = getattr(real_clusters, kind)(node), Shell(Path(name, "work"), home)

        def seconds(tool: str) -> float:
            (shell.folder / "p.py").write_text(PROGRAM.format(MAPS[tool], rounds))
            return statistics.median(map(float, shell(f"python p.py {arguments[1]}").stdout.splitlines()[-1].split()))

        own = seconds(kind)
        open_mesh([home])
        home.run_ok("cluster", "add", *arguments, "--slots", "2", "--max", "1", patience_s=200)
        ours = seconds("meshwit")
        home.run_ok("cluster", "remove", kind, patience_s=200)
    print(f"{kind}: {own:.2f} s; meshwit inside it: {ours:.2f} s")
    return at_most(f"time over that of {kind}", 1, ours / own, "x")


def clusters(options: argparse.Namespace) -> list[Verdict]:
    return [_compare(kind, options.rounds) for kind in ("dask", "ray")]


if __name__ == "__main__":
    main([clusters], __doc__)
