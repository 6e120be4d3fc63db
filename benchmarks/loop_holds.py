"""Longest wait for a peer while it leads a heavy script: `python -m benchmarks.loop_holds`.

Two peers run on this device: one leads, the other works and stands by. The leader's control API is polled every 20 ms
from the start of a job until its client has the results. Rounds alternate between whole values (`--json`) and their
beginnings. Memory is that of the leading peer and its script processes, without workers.
"""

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

import psutil

from benchmarks.household import CONTROLLER
from benchmarks.long_script import long_script
from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, at_most, main
from meshwit.peer.control import runtime_file

ROWS = 200_000
LONGEST_MS = 1000
RELEASED_S = 40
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
    "a sort of 3,000,000 numbers": "Job:Main() { Return(Transform.Median(Random.Numbers(3000000))); }",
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


def loop_holds(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, contextlib.chdir(name):
        rows = (f"{n},2026-03-{n % 28 + 1:02},shop {n % 97},{n * 7919 % 10_000 / 10}\n" for n in range(ROWS))
        Path("sales.csv").write_text("Number,Day,Shop,Amount\n" + "".join(rows))
        peers = Peers(Path(name, "peers"), "Chores", CONTROLLER)
        verdicts = []
        try:
            peers.up("leader")
            [(_, leader)] = runtime_file.list_running(peers.home)
            peers.up("standby")
            before = _memory_mb(leader.pid)
            for title, script in SCRIPTS.items():
                Path("work.wit").write_text(script)
                forms = islice(cycle([["--json"], []]), options.rounds)
                waited = max(
                    _longest_wait_ms(leader, partial(peers.unread, "run", "work.wit", *form)) for form in forms
                )
                print(f"{title}: {waited:.0f} ms; {_memory_mb(leader.pid):.0f} MB at its end", flush=True)
                verdicts.append(at_most(f"longest wait during {title}", LONGEST_MS, waited, "ms"))
            waited = _longest_wait_ms(leader, partial(time.sleep, RELEASED_S))
            verdicts.append(at_most("longest wait afterwards", LONGEST_MS, waited, "ms"))
            print(f"memory: {before:.0f} MB before, {_memory_mb(leader.pid):.0f} MB after {RELEASED_S} idle seconds")
        finally:
            peers.command("down", "--all")
        return verdicts


def _memory_mb(pid: int) -> float:
    peer = psutil.Process(pid)
    total = peer.memory_info().rss
    for child in peer.children():
        with contextlib.suppress(psutil.Error):
            total += child.memory_info().rss if "meshwit.peer.leader.process.main" in child.cmdline() else 0
    return total / 1e6


def _longest_wait_ms(leader: runtime_file.RuntimeFile, during: Callable[[], object]) -> float:
    longest = 0.0
    connection = http.client.HTTPConnection("127.0.0.1", leader.port)
    with contextlib.closing(connection), ThreadPoolExecutor(1) as thread:
        work = thread.submit(during)
        while not work.done():
            began = time.perf_counter()
            connection.request("GET", "/v1/nothing", headers={"Authorization": f"Bearer {leader.token}"})
            connection.getresponse().read()
            longest = max(longest, time.perf_counter() - began)
            time.sleep(0.02)
        work.result()
    return 1000 * longest


if __name__ == "__main__":
    main([loop_holds], __doc__)
