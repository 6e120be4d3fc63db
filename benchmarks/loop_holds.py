"""Longest wait for a peer while it leads a large job: `python -m benchmarks.loop_holds`.

Two peers run on this device: one leads, the other works and stands by. The leader's control API is asked every 5 ms,
from the start of a job until its outcome has arrived, and the slowest answer counts. That is the longest time for which
its loop was held, and whatever the system adds. The best of all rounds counts. The leader's memory counts
in the first round: it holds the values of a job for some seconds after its end.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil

from benchmarks.household import CONTROLLER
from benchmarks.long_script import long_script
from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, at_most, main
from meshwit.peer.control import runtime_file

ROWS = 200_000
LONGEST_MS = 50
LARGEST_MB = 1600
STEP = """Job:Main()
{{
    LongCollection:values = Grid.ForEach(number in Int.Range(0, {})) => Long(number);
    Return(values.Count);
}}
"""
SCRIPTS = {
    "a script of 10,000 lines": long_script(10_000),
    "a script of 4 MB": long_script(120_000),
    "a loop of 500,000 rounds": "Job:Main() { Long:sum = 0; Loop(500000) { sum = sum + 3; } }",
    f"a table of {ROWS:,} rows": """Job:Main()
{
    MapCollection:sales = Table.Read("sales.csv");
    MapCollection:large = Transform.Filter(row in sales) => row.Amount > 10;
    MapCollection:sorted = Transform.Sort(row in large) => row.Amount;
    Table.Write("sorted.csv", Table.Select(sorted, ["Day", "Amount"]));
    Return(sorted.Count);
}
""",
    "a step of 1,000,000 items": STEP.format(1_000_000),
    "a step of 10,000,000 items": STEP.format(10_000_000),
    "groups and a join of that table": """Job:Main()
{
    MapCollection:sales = Table.Read("sales.csv");
    TupleCollection:shops = Transform.GroupBy(row in sales) => row.Shop;
    MapCollection:counts = ForEach(shop in shops) => Map(Shop: shop.Item1, Sales: shop.Item2.Count);
    Return(Table.Join(sales, counts, "Shop"));
}
""",
    "the same file as a text": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    StringCollection:cells = Text.Split(Text.Replace(text, "\\n", ","), ",");
    TupleCollection:numbered = Zip(Int.Range(0, cells.Count), cells);
    Files.WriteText("cells.txt", Text.Join(" ", Transform.Distinct(cells)));
    Return(numbered);
}
""",
    "statistics of 500,000 numbers": """Job:Main()
{
    DoubleCollection:drawn = Random.Shuffle(Random.Numbers(500000));
    Trace(Transform.Median(drawn) + Transform.Average(drawn) + Transform.Deviation(drawn) + Transform.Max(drawn));
    Return(Vector(Transform.Reverse(Transform.Sort(drawn))));
}
""",
    "a text of 50 MB": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    Loop(3) { text = text + text; }
    Files.WriteText("long.txt", Text.Replace(Text.Upper(text), "SHOP", "Café"));
    Return(Text.Trim(Files.ReadText("long.txt")));
}
""",
    "a step of 20 texts of 6 MB": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    StringCollection:texts = ForEach(number in Int.Range(0, 20)) => text + number;
    StringCollection:upper = Grid.ForEach(each in texts) => Text.Upper(each);
}
""",
    "a matrix of 72 MB": """Job:Main()
{
    Matrix:drawn = Matrix(3000, 3000, Random.Numbers(9000000));
    Matrix:twice = drawn + drawn;
    Array:rows = Grid.ForEach(row in [1, 2, 3]) => Matrix.GetRow(twice, row);
}
""",
    "20 rows of 1,000,000 numbers": """Job:Main()
{
    Array:rows = ForEach(row in Int.Range(0, 20)) => Int.Range(0, 1000000);
    Return(rows, rows[0] == rows[1], Transform.Distinct(rows[0] + rows[1]).Count);
}
""",
}


def loop_holds(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, contextlib.chdir(name):
        rows = (f"{n},2026-03-{n % 28 + 1:02},shop {n % 97},{n * 7919 % 10_000 / 10}\n" for n in range(ROWS))
        Path("sales.csv").write_text("Number,Day,Shop,Amount\n" + "".join(rows))
        verdicts = []
        for number, (title, script) in enumerate(SCRIPTS.items()):
            Path("work.wit").write_text(script)
            waits, memory = zip(*_rounds(Path(name, f"peers{number}"), options.rounds), strict=True)
            print(f"{title}: {', '.join(f'{each:.0f}' for each in waits)} ms; {memory[0]:.0f} MB", flush=True)
            verdicts.append(at_most(f"longest wait beside {title}", LONGEST_MS, min(waits), "ms"))
            verdicts.append(at_most(f"memory of the leader of {title}", LARGEST_MB, memory[0], "MB"))
        return verdicts


def _rounds(folder: Path, count: int) -> list[tuple[float, float]]:
    """Runs of one script on peers of its own."""
    peers = Peers(folder, "Chores", CONTROLLER)
    try:
        peers.up("leader")
        [(_, leader)] = runtime_file.running(peers.home)
        peers.up("standby")
        return [_watched_run(peers, leader) for _ in range(count)]
    finally:
        peers.command("down", "--all")


def _watched_run(peers: Peers, leader: runtime_file.RuntimeFile) -> tuple[float, float]:
    """The longest wait in milliseconds, and the most memory of the leader in MB."""
    longest, memory, process = 0.0, 0, psutil.Process(leader.pid)
    connection = http.client.HTTPConnection("127.0.0.1", leader.port)
    with contextlib.closing(connection), ThreadPoolExecutor(1) as thread:
        job = thread.submit(peers.command, "run", "work.wit", "--quiet")
        while not job.done():
            began = time.perf_counter()
            connection.request("GET", "/v1/nothing", headers={"Authorization": f"Bearer {leader.token}"})
            connection.getresponse().read()
            longest = max(longest, time.perf_counter() - began)
            memory = max(memory, process.memory_info().rss)
            time.sleep(0.005)
        job.result()
    return 1000 * longest, memory / 1e6


if __name__ == "__main__":
    main([loop_holds], __doc__)
