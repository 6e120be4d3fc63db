"""Queries 20,000,000 rows of Parquet, against DuckDB alone: `python -m benchmarks.query`.

Whole commands are timed, and their results compared. meshwit adds a fixed start-up time, so there is a cheap query and
a costly one.
"""

import argparse
import contextlib
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import duckdb

from benchmarks.household import CONTROLLER
from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, at_most, main, measure, report

ROWS = 20_000_000
SALES = f"""
    SELECT 'city ' || hash(n, 1) % 200 AS city, (hash(n, 2) % 50000)::INT AS customer,
        DATE '2025-01-01' + (n * 365 // {ROWS})::INT AS day, (hash(n * 7) % 10000)::INT AS cents
    FROM range({ROWS}) t(n)
"""
QUERIES = {
    "sum by city": "SELECT sum(cents) AS result FROM 'sales.parquet' GROUP BY city ORDER BY 1",
    "median by city and month": "SELECT median(cents)::INT AS result FROM 'sales.parquet' "
    "GROUP BY city, month(day) ORDER BY 1",
}
SCRIPT = "Job:Main(String:sql) { Return(Table.Query(sql)[0].result); }"
ALONE = "import duckdb, sys; print(duckdb.execute(sys.argv[1]).fetchall()[0][0])"


def _alone(sql: str) -> str:
    return subprocess.run([sys.executable, "alone.py", sql], check=True, capture_output=True, text=True).stdout.strip()


def _run(peers: Peers, sql: str, expected: str, *arguments: str) -> None:
    if not (output := peers.command("run", "query.wit", "--sql", sql, *arguments)).rstrip().endswith(expected):
        raise RuntimeError(f"expected {expected}: {output[-300:]}")


def query(options: argparse.Namespace) -> list[Verdict]:
    verdicts = []
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), contextlib.ExitStack() as stack:
        Path("query.wit").write_text(SCRIPT)
        Path("alone.py").write_text(ALONE)
        peers = Peers(Path(folder, "peers"), "Chores", CONTROLLER)
        peers.command("up", "--background")
        stack.callback(peers.command, "down", "--all")
        duckdb.execute(f"COPY ({SALES}) TO 'sales.parquet'")
        for title, sql in QUERIES.items():
            run = partial(_run, peers, sql, _alone(sql))
            ours = {"no peer": partial(run, "--here"), "peer": run}
            rows = measure({"DuckDB": partial(_alone, sql), **ours}, rounds=options.rounds, work=ROWS, unit="rows/s")
            report(title, rows)
            took = {row["name"]: row["median_s"] for row in rows}
            verdicts += [at_most(f"{title}, {name}", 1.2, took[name] / took["DuckDB"], "x") for name in ours]
    return verdicts


if __name__ == "__main__":
    main([query], __doc__)
