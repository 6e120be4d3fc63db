"""What the cells of `each --table` become in a command."""

import os
import shutil
import subprocess
import sys

import pytest

from meshwit.client.each.expansion.study_inputs import table_source
from meshwit.programs.templates import Inputs, Template


def column(folder, text, warn=print):
    (folder / "t.csv").write_text(text, encoding="utf-8")
    return [record[0] for record in table_source(folder / "t.csv", warn).records]


@pytest.mark.parametrize(
    "cells",
    [["12/25/2026"], ["25/12/2026", "12/25/2026"], ["01/02/26"], ["640 480", "800 600"], ["1.200", "2.5"], ["nan"]],
)
def test_cells_reach_the_command_as_typed(tmp_path, cells):
    assert column(tmp_path, "value,name\n" + "".join(f"{cell},a\n" for cell in cells)) == cells


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("n\n980\n1\u00a0200\n", ["980", "1200"]),
        ('n,x\n980.5,a\n"1,200,000",b\n', ["980.5", "1200000"]),
        ("n;x\n1.200,50;a\n\u22123,5;b\n", ["1200.50", "-3.5"]),
        ("```csv\nn,x\n\uff11\uff12,a\n```\n", ["12"]),
        ("n;x\n1'200.50;a\n", ["1200.50"]),
    ],
)
def test_numbers_lose_their_separators(tmp_path, text, expected):
    assert column(tmp_path, text) == expected


@pytest.mark.parametrize(
    "cells", [["980", "1,200"], ["192.168.100.101"], ["255,128,100"], ["64,128,256", "32"], ["128 256", "512"]]
)
def test_possible_list_stays_literal_and_warns(tmp_path, cells):
    warnings = []
    assert column(tmp_path, "n,x\n" + "".join(f'"{cell}",0.5\n' for cell in cells), warnings.append) == cells
    assert len(warnings) == 1 and "the column n" in warnings[0]


def test_ambiguous_number_is_refused_with_hint(tmp_path):
    with pytest.raises(ValueError, match=r"line 3.* may be 1\.200 or 1200: save the table"):
        column(tmp_path, 'n,x\n980,a\n"1,200",b\n')


def test_column_name_spelling_variants():
    template = Template("{dose} {in_file.} ${dose} {ab} {Ab}", ["DOSE", "In File", "Ab", "AB"])
    assert template.text(Inputs(["5", "a.txt", "x", "y"])) == "5 a ${dose} {ab} x"
    assert template.unknown_names == ["ab"]


@pytest.mark.processes
@pytest.mark.skipif(os.name != "posix" or not shutil.which("bash"), reason="needs bash and locales")
def test_a_table_runs_in_an_ascii_locale(tmp_path):
    (work := tmp_path / "work").mkdir()
    (work / "t.csv").write_text("Name,größe\nZoë,€1\n", encoding="utf-8")
    settings = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "MESHWIT_HOME": str(tmp_path / "home")}
    options = ["--here", "--memory", "0.1G", "--timeout", "10min", "--table", "t.csv"]
    command = [sys.executable, "-m", "meshwit", "each", *options, "echo {name} {größe} > out.txt"]
    done = subprocess.run(command, cwd=work, env=os.environ | settings, capture_output=True, timeout=120)
    assert done.returncode == 0, done.stderr
    assert (work / "out.txt").read_text(encoding="utf-8") == "Zoë €1\n"
    assert "Zoë" in (work / "results.csv").read_text(encoding="utf-8")
