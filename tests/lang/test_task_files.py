"""Which files a task is predicted to use, and how results are summed."""

import numpy as np
import pytest

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.check.job_analysis import nodes_of
from meshwit.lang.runtime.job_tasks import step_task
from meshwit.lang.runtime.partial_sums import Total
from meshwit.lang.runtime.task_files import ItemPaths
from meshwit.plugins.discovery import installed


def paths_of(body, file_tasks=True):
    script = f'Job:Main() {{ Return(Grid.ForEach(p in ["a"]) => One(p)); }} Job:One(String:p) {{ {body} }}'
    program = compile_script(script, installed().offer).with_file_tasks(file_tasks)
    task = step_task(
        program, next(each for each in nodes_of(program, "Main") if isinstance(each, ir.InvokeControl) and each.arrow)
    )
    assert (task.call is None) == (task.files is None)
    return task.files and ItemPaths(task.files, [], program.offer)


@pytest.mark.parametrize(
    ("body", "read"),
    [
        ("Return(Files.ReadText(p));", ["a"]),
        ('p = "d/" + Text.Upper(p); Return(Files.ReadText(p) + Files.ReadText("all"));', ["d/A", "all"]),
        ("Int:n = 0; ForEach(line in Text.Lines(Files.ReadText(p))) { n = n + 1; } Return(n);", ["a"]),
    ],
)
def test_paths_follow_from_the_item(body, read):
    assert paths_of(body).read_by(["a"]) == read
    assert paths_of(body, file_tasks=False) is None


@pytest.mark.parametrize(
    "body",
    [
        "Return(Files.ReadText(Files.ReadText(p)));",
        'If(p != "secret") { Return(Files.ReadText(p)); } Return("");',
        'If(p == "secret") { Return(""); } Return(Files.ReadText(p));',
        'If(p == "secret") { p = "public"; } Return(Files.ReadText(p));',
        'Return(p != "secret" && Files.ReadText(p) == "");',
        'Files.WriteText(p, "x"); Return(Int(p));',
        "Files.Delete(p); Return(1);",
        "Return(Files.ReadText(p) + One(p));",
        "p = p + p;" * 60 + "Return(Files.ReadText(p));",
    ],
)
def test_task_with_unknown_files_stays_at_leader(body):
    assert paths_of(body) is None


def test_only_writes_that_can_be_repeated_are_deferred():
    paths = paths_of('Return(Files.WriteText(p + ".out", Files.ReadText(p)));')
    assert not paths.find_dependence(["a", "b"])
    assert all(map(paths.find_dependence, (["a", "A"], ["a", "a.out"], ["a", "./a"])))


def test_totals():
    assert Total([{"A": 1}, {"a": 2}]).value() == {"A": 1, "a": 2}
    assert Total([1, None, 2.5]).value() == 3.5
    assert Total([{"n": 1, "w": [("b", 1)]}, {"w": [("c", 2), ("a", 1)]}]).value() == {
        "n": 1,
        "w": [("c", 2), ("a", 1), ("b", 1)],
    }
    for values in (["a", "b"], [1, {}], [[1, 2]], [[[1, 2]]], [[("a", "b")]], [np.ones(1), np.ones(2)]):
        with pytest.raises(ValueError, match="cannot be added"):
            Total(values)
