"""Longest wait for a peer while it leads a large job: `python -m benchmarks.loop_holds`.

Two peers run on this device: one leads, the other works and stands by. The leader's control API is asked every 5 ms,
from the start of a job until all its values have arrived. The slowest answer of all rounds is the longest wait. The
loop was held for that time, less the time in which it had no core; see `standstills`. On busy cores, a wait for one
can hide a hold, so both figures are printed. After the last round the idle peer is asked until it has cleared up.

Rounds ask in turn for whole values, by `--json`, and for their beginnings.
The leader's memory counts in the first round: it holds the values of a job for some seconds after its end.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.household import CONTROLLER
from benchmarks.long_script import long_script
from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, at_most, main
from benchmarks.standstills import Standstills, queued_s
from meshwit.peer.control import runtime_file

ROWS = 200_000
LONGEST_MS = 50
LARGEST_MB = 1600
AFTER_S = 45
"""A peer has cleared up so long after its last job."""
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
    "a step of four texts of 50 MB": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    Loop(3) { text = text + text; }
    StringCollection:upper = Grid.ForEach(each in [text, text, text, text]) => Text.Upper(each);
}
""",
    "traces of 50 MB": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    Trace(text + text + text + text);
    Loop(50000) { Trace(Text.Part(text, 0, 500)); }
}
""",
    "100 MB in one of 100 records": """Job:Main()
{
    String:text = Files.ReadText("sales.csv");
    Loop(4) { text = text + text; }
    MapCollection:notes = ForEach(number in Int.Range(0, 100)) => Map(Text: "short");
    Array:counts = Grid.ForEach(note in Transform.With(notes, 7, Map(Text: text))) => Map.Count(note);
}
""",
    "a join of 1,000,000 keys": """Job:Main()
{
    MapCollection:rows = ForEach(number in Int.Range(0, 1000000)) => Map(Number: number);
    Return(Table.Join(rows, rows, "Number").Count);
}
""",
    "a loop over 300 files of 6 MB": 'Job:Main() { Loop(300) { String:text = Files.ReadText("sales.csv"); } }',
    "a loop of 80 steps of 1,000,000 numbers": """Job:Main()
{
    Loop(80) { Array:rows = Grid.ForEach(count in [1000000]) => Int.Range(0, count); }
}
""",
}


class WatchedRun(NamedTuple):
    """The longest hold and wait, and the most memory of the leader."""

    held_ms: float
    waited_ms: float
    memory_mb: float

    def __str__(self) -> str:
        return f"held {self.held_ms:.0f} ms, waited {self.waited_ms:.0f}"


def loop_holds(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, contextlib.chdir(name):
        rows = (f"{n},2026-03-{n % 28 + 1:02},shop {n % 97},{n * 7919 % 10_000 / 10}\n" for n in range(ROWS))
        Path("sales.csv").write_text("Number,Day,Shop,Amount\n" + "".join(rows))
        verdicts = []
        for number, (title, script) in enumerate(SCRIPTS.items()):
            Path("work.wit").write_text(script)
            *rounds, idle = _rounds(Path(name, f"peers{number}"), options.rounds)
            print(f"{title}: {'; '.join(map(str, rounds))}; {rounds[0].memory_mb:.0f} MB; idle: {idle}", flush=True)
            verdicts.append(at_most(f"longest hold by {title}", LONGEST_MS, max(rounds).held_ms, "ms"))
            verdicts.append(at_most(f"longest hold after {title}", LONGEST_MS, idle.held_ms, "ms"))
            verdicts.append(at_most(f"memory of the leader of {title}", LARGEST_MB, rounds[0].memory_mb, "MB"))
        return verdicts


def _rounds(folder: Path, count: int) -> list[WatchedRun]:
    """Runs of one script on peers of its own, and last the time after them."""
    peers = Peers(folder, "Chores", CONTROLLER)
    try:
        peers.up("leader")
        [(_, leader)] = runtime_file.running(peers.home)
        peers.up("standby")
        forms = islice(cycle([["--json"], []]), count)
        runs = [_watched(leader, partial(peers.unread, "run", "work.wit", *flags)) for flags in forms]
        return [*runs, _watched(leader, partial(time.sleep, AFTER_S))]
    finally:
        peers.command("down", "--all")


def _watched(leader: runtime_file.RuntimeFile, during: Callable[[], object]) -> WatchedRun:
    waits, memory, process = [], 0, psutil.Process(leader.pid)
    connection = http.client.HTTPConnection("127.0.0.1", leader.port)
    with contextlib.closing(connection), ThreadPoolExecutor(1) as thread, Standstills() as still:
        work = thread.submit(during)
        while not work.done():
            queued, began = queued_s(leader.pid), time.perf_counter()
            connection.request("GET", "/v1/nothing", headers={"Authorization": f"Bearer {leader.token}"})
            connection.getresponse().read()
            waits.append((began, time.perf_counter(), queued_s(leader.pid) - queued))
            memory = max(memory, process.memory_info().rss)
            time.sleep(0.005)
        work.result()
    held = max(ended - began - max(queued, still.within(began, ended)) for began, ended, queued in waits)
    return WatchedRun(1000 * held, 1000 * max(ended - began for began, ended, _ in waits), memory / 1e6)


if __name__ == "__main__":
    main([loop_holds], __doc__)
