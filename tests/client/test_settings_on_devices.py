"""The settings of the main file reach another device, with and without a file view, and count for named maps."""

import pytest

from tests.accounts import COPIES
from tests.client.test_import_main import EXPECTED, PROGRAM
from tests.client.test_main_assignments import FILES, MODEL
from tests.file_view.user_hosts import desk_of

pytest.importorskip("mpmath")
pytestmark = pytest.mark.long

ASSIGNING = """
import csv, sys, meshwit, mpmath, model
from mpmath import mp, sqrt
sys.path.append("site-packages")
import shop.core
shop.core.A, csv.excel.delimiter = 2, ";"
with meshwit.Pool(requires="not home") as pool:
    for mp.dps in (50, 15):
        print(pool.map(model.gap, [1, 2]), pool.apply(lambda: (str(sqrt(2)) == "1.4142135623731", csv.excel.delimiter)))
    print(pool.apply(lambda: "shop" in sys.modules))
"""
NAMED = """
import sys, uuid, meshwit, mpmath, model
mpmath.mp.dps = int(input())
print(*next(meshwit.map(lambda n: (model.gap(n), uuid.uuid4().hex), [1], name="gaps", requires="not home")))
"""


@pytest.fixture(scope="module", params=[{}, COPIES], ids=["view", "copies"])
def desk(request):
    with desk_of(2, "--slots", "1", variables=request.param) as made:
        yield made


@pytest.fixture
def shell(desk, request):
    made = desk.shell(request.node.originalname)
    (made.folder / "model.py").write_text(MODEL)
    return made


@pytest.mark.main_path
def test_assignments_reach_another_device(shell):
    (package := shell.folder / "site-packages" / "shop").mkdir(parents=True)
    (package / "core.py").write_text(FILES["site-packages/shop/core.py"])
    (shell.folder / "main.py").write_text(ASSIGNING)
    done = shell("python main.py")
    assert done.stdout == "[5e-11, 1e-10] (False, ';')\n[0.0, 0.0] (True, ';')\nFalse\n"
    assert "shop" not in done.stderr


def test_another_device_imports_the_main_file(shell):
    head = "import sys, meshwit\nOPTIONS = {'requires': 'not home'}\nassert open('limit').read() == '7\\n'"
    (shell.folder / "main.py").write_text(head + PROGRAM)
    assert shell("echo 7 > limit; python main.py").stdout == EXPECTED


def test_a_named_map_reuses_results_only_with_the_same_setting(shell):
    (shell.folder / "main.py").write_text(NAMED)
    first, same, other = (shell(f"echo {digits} | python main.py") for digits in (50, 50, 15))
    assert first.stdout == same.stdout and first.stdout.startswith("5e-11 ")
    assert other.stdout.startswith("0.0 ") and "`mpmath.mp.dps` changed" in other.stderr
