"""Programs that give a pool to another library print the same after their import is changed to meshwit's."""

import functools
import importlib.util
import re
from pathlib import Path

import pytest

from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.long

PROGRAMS = {file.stem: file for file in sorted(Path(__file__).with_name("libraries").glob("*.py"))}
"""Each name begins with the library that the program needs."""
STANDARD_IMPORT = re.compile(r"^from (?:multiprocessing|concurrent.futures) import (Pool|ProcessPoolExecutor)$", re.M)
IMPORTS = {
    "anywhere": "from meshwit import {ours} as {standard}",
    "away": "import functools, meshwit\n{standard} = functools.partial(meshwit.{ours}, requires='not home')",
}


@pytest.fixture(scope="module")
def run():
    """Return what a source prints on the first of two devices."""
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("job")

        @functools.cache
        def run_source(source):
            (shell.folder / "main.py").write_text(source)
            return shell("OMP_NUM_THREADS=1 python main.py")

        yield run_source


@pytest.mark.main_path(program="deap_regression", place="away")
@pytest.mark.parametrize("place", IMPORTS)
@pytest.mark.parametrize("program", PROGRAMS)
def test_program_prints_the_same_as_with_the_standard_pool(run, program, place):
    if not importlib.util.find_spec(library := program.partition("_")[0]):
        pytest.skip(f"needs {library}")
    source = PROGRAMS[program].read_text()
    [standard] = STANDARD_IMPORT.findall(source)
    line = IMPORTS[place].format(standard=standard, ours=standard.removeprefix("ProcessPool"))
    expected, found = run(source), run(STANDARD_IMPORT.sub(line, source))
    assert found.stdout == expected.stdout != ""
