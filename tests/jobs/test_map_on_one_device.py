"""A named map works on a peer that has no other device."""

import pytest

from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.processes

PROGRAM = """
import pathlib, uuid, meshwit
print(*next(meshwit.map(lambda _: (pathlib.Path("rate").read_text(), uuid.uuid4()), [1], name="rates")))
"""


@pytest.mark.long
def test_results_are_reused_until_an_input_changes():
    with desk_of(1, "--slots", "1") as desk:
        shell = desk.shell("work")
        (shell.folder / "main.py").write_text(PROGRAM)
        first = shell("printf 1 > rate; python main.py").stdout
        assert first.startswith("1 ") and shell("python main.py").stdout == first
        assert shell("printf 22 > rate; python main.py").stdout.startswith("22 ")
