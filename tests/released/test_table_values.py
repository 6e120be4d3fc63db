"""Long generated tables, which are read by column, give the values that release f2d1104 read cell by cell."""

import csv
import hashlib
import io
import random

import pytest

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.tables import Tables, arrow_splitting
from tests.released.releases import FOLDER

DIGESTS = FOLDER / "f2d1104" / "table_digests.txt"
"""`digest_table` of each seed, with that release. A change to `generated_table` invalidates them."""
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


def digest_table(seed: int) -> str:
    text, options = generated_table(seed)
    try:
        with collect_warnings():
            rows = Tables().Parse(text, **options)
    except ValueError:
        rows = ["refused"]
    return hashlib.sha256("\n".join(map(repr, rows)).encode()).hexdigest()[:12]


@pytest.mark.parametrize("uses_arrow", [False, True])
@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 600), marks=pytest.mark.long)])
def test_values_are_stable(seeds: range, uses_arrow: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if uses_arrow:
        monkeypatch.setattr(arrow_splitting, "CHARS_MIN", 0)
        monkeypatch.setattr(arrow_splitting, "BLOCK_CHARS", 4000)
    expected = DIGESTS.read_text(encoding="ascii").split()
    assert [seed for seed in seeds if digest_table(seed) != expected[seed]] == []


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
