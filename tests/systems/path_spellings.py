"""Between Windows and Linux, a call uses its caller's files however it spells their paths.

Only `python -m tests.systems windows` collects this file.
"""

import pytest

from tests.client.test_path_spellings import check_outcomes, place_program
from tests.systems.mixed_mesh import from_each_side, mixed_mesh


@pytest.fixture(scope="module")
def pair():
    with mixed_mesh() as pair:
        yield pair


@from_each_side
@pytest.mark.parametrize("group", ["inside", "outside", pytest.param("home", marks=pytest.mark.long)])
def test_calls_equal_plain_calls_or_stay_at_home(pair, order, group):
    caller, other = pair[::order]
    if caller.name == "windows":
        (far := caller.folder / "far").mkdir(exist_ok=True)
        caller.variables["OTHER_DRIVE"] = caller.path(far)
    done = caller.run_python("src/main.py", other.name, group, folder=place_program(caller.documents))
    assert done.returncode == 0, done.stdout + done.stderr
    check_outcomes(group, done.stdout)
