"""Long generated tables, which are read by column, give the values that release f2d1104 read cell by cell."""

import csv
import io
import json
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.tables import Tables, arrow_splitting
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.netlab import require_netlab
from tests.released.members import members
from tests.released.releases import FOLDER, TODAY, Release, environment

READER = """
import contextlib, json, sys
from meshwit.plugins.tables import Tables
for text, options in json.load(sys.stdin):
    try:
        with contextlib.redirect_stdout(sys.stderr):
            rows = Tables().Parse(text, **options)
    except ValueError:
        rows = ["refused"]
    print(json.dumps(list(map(repr, rows))))
"""
WITH_ARROW = "import meshwit.plugins.tables.arrow_splitting as module; module.CHARS_MIN = 0; module.BLOCK_CHARS = 4000"
_GERMAN = str.maketrans(",.", ".,")
CELLS = [
    lambda r: str(r.randrange(20)),
    lambda r: str(r.randrange(-(10**6), 10**6)),
    lambda r: str(r.randrange(10**18)),
    lambda r: f"{r.randrange(10**5):05}",
    lambda r: f"{r.uniform(-9, 999):.2f}",
    lambda r: f"{r.uniform(1, 999):.3f}",
    lambda r: f"{r.uniform(-99, 99):+06.1f}",
    lambda r: f"{r.uniform(0, 1e7):g}",
    lambda r: repr(r.gauss(0, 1) * 10 ** r.randint(-30, 30)),
    lambda r: f"{r.random():.18e}",
    lambda r: f"${r.uniform(0, 1e5):,.2f}",
    lambda r: f"{r.uniform(0, 1e5):,.2f}".translate(_GERMAN),
    lambda r: f"{r.randrange(10**5):,}",
    lambda r: f"{r.uniform(0, 99):.1f}%",
    lambda r: f"2024-{r.randint(1, 12):02}-{r.randint(1, 28):02}",
    lambda r: f"2024-03-01T{r.randrange(24):02}:{r.randrange(60):02}:07.{r.randrange(999)}",
    lambda r: f"{r.randint(1, 28)}.{r.randint(1, 12)}.2024",
    lambda r: f"{r.randint(1, 12)}/{r.randint(1, 28)}/24",
    lambda r: r.choice(["true", "False"]),
    lambda r: r.choice(["Graz", " Köln ", "'=x", "NA"]),
    lambda r: r.choice(["a, b", 'say "hi"', "two\nlines", "c"]),
    lambda r: f"key {r.randrange(10**6)}",
]
STRAYS = ["", "", "NA", "-", "null", "#DIV/0!", "x", "-0", "007", "1e999", " 5 ", "(3)", "1,5", "+4", ".5", "1_0"]
STRAYS += ["9007199254740993", "2024-02-30", "2024-01-01 24:00", "'-5", "1\n2"]


def generated_table(seed: int) -> tuple[str, dict[str, object]]:
    """A table of mixed formats with a few irregular cells and rows, and options to read it with."""
    r = random.Random(seed)
    makers = r.choices(CELLS, k=r.randint(1, 4))
    names = list("abcd"[: len(makers)])
    rows = [[make(r) for make in makers] for _ in range(r.choice([30, 700, 700, 1800]))]
    for _ in range(r.randrange(4)):
        r.choice(rows)[r.randrange(len(names))] = r.choice(STRAYS)
    if r.random() < 0.3:
        rows.insert(-r.randint(1, 20), r.choice([[], names, [""] * len(names), ["Total"], [*rows[0], "9"]]))
    top = r.choice(
        [[names]] * 4 + [[["Report"], [], names], [["Year:", "2024"], [], names], [names, ["[m]"] * len(names)]]
    )
    text, end = io.StringIO(), r.choice([[], [], [], [""]])
    writer = csv.writer(text, delimiter=r.choice(",,;\t|"), lineterminator=r.choice(["\n", "\r\n"]))
    writer.writerows(row + end for row in top + rows)
    options = r.choice([{}] * 5 + [{"decimal": ","}, {"decimal": "."}, {"texts": ["a"]}, {"header": False}])
    return text.getvalue().rstrip(r.choice(["", "", "\r\n"])), options


def read_with(code: Path, seeds: range, setup: str = "") -> list[list[str]]:
    """The rows of each table, as the meshwit in that folder reads them."""
    done = subprocess.run(
        [sys.executable, "-c", setup + READER],
        input=json.dumps(list(map(generated_table, seeds))),
        capture_output=True,
        text=True,
        errors="replace",
        env=os.environ | environment(code),
    )
    assert done.returncode == 0, done.stderr[-2000:]
    return list(map(json.loads, done.stdout.splitlines()))


@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 600), marks=pytest.mark.long)])
def test_values_are_stable(seeds: range, tmp_path: Path) -> None:
    released = Release(FOLDER / "f2d1104").unpack(tmp_path / "code")
    old = read_with(released, seeds)
    assert sum(len(rows) > 500 for rows in old) > len(seeds) / 2
    for new in (read_with(TODAY, seeds), read_with(TODAY, seeds, WITH_ARROW)):
        assert [seed for seed, one, other in zip(seeds, old, new, strict=True) if one != other] == []


@pytest.mark.parametrize("seeds", [range(10), pytest.param(range(10, 300), marks=pytest.mark.long)])
def test_pyarrow_changes_no_value_warning_or_error(seeds: range, monkeypatch: pytest.MonkeyPatch) -> None:
    def read(seed: int) -> str:
        text, options = generated_table(seed)
        with collect_warnings() as warnings:
            try:
                return repr((Tables().Parse(text, **options), warnings))
            except ValueError as error:
                return str(error)

    expected = {seed: read(seed) for seed in seeds}
    monkeypatch.setattr(arrow_splitting, "CHARS_MIN", 0)
    monkeypatch.setattr(arrow_splitting, "BLOCK_CHARS", 4000)
    assert [seed for seed in seeds if read(seed) != expected[seed]] == []


@pytest.mark.long
def test_released_standby_only_gets_decodable_tables(tmp_path: Path) -> None:
    require_netlab()
    released = Release(FOLDER / "f2d1104").unpack(tmp_path / "code")
    (tmp_path / "t.csv").write_text("a,b\n1,2\n")
    script = tmp_path / "t.wit"
    script.write_text(f'Job:Main(Int:ms) {{ MapCollection:t = Table.Read("{tmp_path}/t.csv"); Pause(ms); }}')
    with members(tmp_path, {"new": TODAY, "old": released}) as (new, old):
        run = ("run", str(script), "--root", str(tmp_path), "--detach", "--ms")
        new.up("--new", "--slots", "1")
        new.wait_until_up()
        by_column = new.run_ok(*run, "600000").strip()
        old.up("--slots", "1", "--invite", new.asked("invite", "--token")["text"])
        wait_until_all_know([new, old])
        by_row = new.run_ok(*run, "8000").strip()
        wait_for(lambda: new.asked("status", by_row)["standbys"], "the old peer stands by", new)
        new.asked("result", by_row, "--wait")
        assert not new.asked("status", by_column)["standbys"]
        new.kill()
        assert old.asked("result", by_row, "--wait")["variables"]["t"] == [{"a": 1, "b": 2}]
