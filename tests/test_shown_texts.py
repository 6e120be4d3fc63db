"""Texts as people are shown them."""

from pathlib import Path

from meshwit.cli.job_names import reattach_hints
from meshwit.cli.result_options import ResultOptions, result_flags
from meshwit.model.display_text import one_line


def test_a_line_keeps_the_blanks_of_names():
    assert one_line("  my  file.txt:\n\n\tnot found \n", 60) == "my  file.txt: not found"


def test_commands_for_a_job_that_goes_on_name_its_folder():
    assert reattach_hints("12", result_flags(ResultOptions(out=Path("small"))))[1].endswith(
        "meshwit result 12 --wait --out small"
    )
    assert reattach_hints("12", result_flags(ResultOptions()))[1].endswith("meshwit result 12 --wait")
