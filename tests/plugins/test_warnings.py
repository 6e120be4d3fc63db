"""Warnings reach a job's watchers with their codes, are grouped by them, and spare ordinary scripts."""

import re
from pathlib import Path

import pytest

import meshwit
from meshwit import events
from meshwit.reporting.incidents import JobIncidents
from meshwit.reporting.warning_groups import WarningGroups

pytestmark = pytest.mark.processes

PACKAGE = Path(meshwit.__file__).parent
JOIN = 'Table.Join([Map(k: 1, v: 1), Map(k: 2, v: 1)], [Map(k: 1, v: 2), Map(k: 1, v: 3)], "k"'


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    root = tmp_path_factory.mktemp("job")
    for name in ("t2.txt", "t11.txt"):
        (root / name).write_text("item,price\ntea,4.50\njam,3.25\n")
    (root / "sums.csv").write_text("item,n\ntea,1\njam,2\nTotal,3\n")
    (root / "zips1.csv").write_text("Zip,N\n94103,1\n")
    (root / "zips2.csv").write_text("Zip,N\n94103,10\n02134,5\n")
    with meshwit.Session(workers=1, roots=[root]) as session:

        def run(value, other_jobs=""):
            program, seen = meshwit.compile(f"Job:Main() {{ Return({value}); }} {other_jobs}"), []
            outcome = session.start(program, None, [], {}, seen.append).result()
            assert outcome.state == "completed", outcome.error
            return [
                *program.warnings,
                *(each for each in seen if isinstance(each, events.Printed | events.WarningFound)),
            ]

        yield run


@pytest.mark.parametrize(
    ("value", "job"),
    [
        ('Grid.ForEach(p in Files.Glob("*.txt")) => Rows(p)', "Job:Rows(String:p) { Return(Table.Read(p).Count); }"),
        ("Grid.ForEach(i in Int.Range(0, 3)) => Trial(i)", "Job:Trial(Int:i) { Return(Random.Number()); }"),
        ('Transform.Distinct(ForEach(p in Files.Glob("*.txt")) => Files.Hash(p))', ""),
    ],
)
def test_an_ordinary_script_has_no_warning(run, value, job):
    assert run(value, job) == []


@pytest.mark.parametrize(("options", "count"), [("", 1), (', texts: ["Zip"]', 0)])
def test_a_key_with_another_type_in_each_file_warns_once(run, options, count):
    rows = f'Transform.Flatten(Grid.ForEach(p in Files.Glob("zips*.csv")) => Table.Read(p{options}))'
    events = run(f"ForEach(i in [1, 2]) => Transform.GroupBy(row in {rows}) => row.Zip")
    messages = [each.message for each in events if each.code == "keys-differ"]
    assert len(messages) == count and all(each.startswith('94103 and "94103"') for each in messages)


def test_a_task_reports_code_and_location_once(run):
    (event,) = run('Table.Read("sums.csv")')
    incidents = JobIncidents()
    incidents.note(event)
    (note,) = incidents.json()["notes"]
    assert (note["activity"], note["code"], note["location"]) == ("Table.Read", "total-row", "sums.csv, line 4")
    assert note["text"].startswith("sums.csv, line 4: ")


@pytest.mark.parametrize(
    ("value", "codes"),
    [
        (f"{JOIN})", ["rows-unmatched", "rows-multiplied", "column-replaced"]),
        (f"ForEach(i in [1, 2]) => {JOIN}, all: false)", ["rows-multiplied", "column-replaced"]),
        (f"Grid.ForEach(i in [1]) => {JOIN}, all: i == 1)", ["rows-multiplied", "column-replaced"]),
        ("Map(n: 7).n / 2", ["WIT905"]),
        ('Map(n: 7).n == "7"', ["WIT906"]),
    ],
)
def test_inline_activities_and_operators_warn(run, value, codes):
    assert [each.code for each in run(value)] == codes


def test_a_frequent_warning_does_not_bury_a_rare_one():
    groups = WarningGroups()

    def is_shown(code, message, day):
        text, location = f"{day}.csv: {message}", f"{day}.csv"
        return bool(groups.admit(events.Printed("A.B", None, 0, text, code=code, location=location, at=0.0)))

    assert [day for day in range(60) if is_shown("units", "ug" if day == 40 else "mg", day)] == [0, 1, 2, 40]
    assert sum(is_shown("other", day, day) for day in range(60)) == 9
    assert all(is_shown("", "plain output", day) for day in range(60))


def test_every_built_in_code_is_documented():
    source = "".join(path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py"))
    manual = next((Path(__file__).parents[2] / "docs").rglob("warnings.md")).read_text(encoding="utf-8")
    documented = set(re.findall(r"^\| `([a-z-]+)` \|", manual, re.MULTILINE))
    assert set(re.findall(r'\bwarn\(\s*"([a-z-]+)",', source)) <= documented
    assert [code for code in documented if f'"{code}"' not in source] == []
