"""Runs the manual's table example against pandas: `python -m benchmarks.tables`.

Whole commands read a CSV file of six columns, sum one by city, and write a workbook. The workbooks are compared.
"""

import argparse
import datetime
import random
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

import python_calamine

from benchmarks.ratio import Verdict, at_most, main, measure, report
from benchmarks.word_count import folder_with_peer

DOCS = Path(__file__).resolve().parents[1] / "docs"
LIMITS = {200_000: 1.5, 2_000_000: 1.5}
PANDAS = """
import pandas
sales = pandas.read_csv("sales.csv", parse_dates=["Date"])
sales.groupby("City").Amount.sum().sort_values(ascending=False).rename("Sales").to_excel("pandas.xlsx")
"""


def manual_example() -> str:
    """The script as the manual prints it."""
    manual = "".join(page.read_text("utf-8") for page in sorted(DOCS.rglob("*.md")))
    scripts = re.findall(r"```wit\n(.*?)```", manual, re.DOTALL)
    return next(each for each in scripts if 'Table.Read("sales.csv")' in each and "totals.xlsx" in each)


def write_sales(count: int) -> None:
    """Write `sales.csv`: two years of sales of 2,000 products in 50 cities."""
    rng = random.Random(1)
    days = [str(datetime.date(2024, 1, 1) + datetime.timedelta(day)) for day in range(730)]
    with open("sales.csv", "w") as file:
        file.write("Date,City,Product,Units,Price,Amount\n")
        for _ in range(count):
            units, price = rng.randint(1, 50), rng.randint(100, 50_000) / 100
            labels = f"{rng.choice(days)},City {rng.randrange(50)},P{rng.randrange(2000)}"
            file.write(f"{labels},{units},{price:.2f},{units * price:.2f}\n")


def _totals(path: str) -> list[tuple[str, float]]:
    with python_calamine.load_workbook(path) as book:
        return [(city, round(total, 2)) for city, total in book.get_sheet_by_index(0).to_python()[1:]]


def tables(options: argparse.Namespace) -> list[Verdict]:
    verdicts = []
    with folder_with_peer() as peers:
        Path("totals.wit").write_text(manual_example())

        def run(*flags: str) -> None:
            peers.command("run", "totals.wit", *flags)
            if _totals("totals.xlsx") != _totals("pandas.xlsx"):
                raise RuntimeError("the totals differ from those of pandas")
            Path("totals.xlsx").unlink()

        pandas = partial(subprocess.run, [sys.executable, "-c", PANDAS], check=True)
        ours = {"no peer": partial(run, "--here"), "peer": run}
        for count, limit in LIMITS.items():
            write_sales(count)
            pandas()
            rows = measure({"pandas": pandas, **ours}, rounds=options.rounds, work=count, unit="rows/s")
            report(f"{count:,} rows", rows)
            took = {row["name"]: row["median_s"] for row in rows}
            verdicts += [at_most(f"{count:,} rows, {name}", limit, took[name] / took["pandas"], "x") for name in ours]
    return verdicts


if __name__ == "__main__":
    main([tables], __doc__)
