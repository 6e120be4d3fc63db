"""What the main module assigns to a package reaches tasks, or is named in a warning. A plain loop gives the results."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import msgspec
import pytest

from meshwit.pycall.caller_context import CallerContext

pytestmark = pytest.mark.processes

pytest.importorskip("mpmath")
pytest.importorskip("PIL")

ROOT = Path(__file__).parents[2]
MODEL = """
import mpmath
ROOT_OF_TWO = mpmath.sqrt(2)
def gap(n): return float(mpmath.sqrt(10**20 + n) - 10**10)
def bits(_): return ROOT_OF_TWO.man.bit_length()
"""
FILES = {
    "model.py": MODEL,
    "late.py": MODEL,
    "coarse.py": "import mpmath\nmpmath.mp.dps = 5\ndef digits(_): return mpmath.mp.dps",
    "site-packages/shop/__init__.py": "",
    "site-packages/shop/core.py": """
import collections, threading
class Options:
    level = 0
    @staticmethod
    def label(): return "old"
    secret = property(fset=lambda self, value: None)
options, LIMITS, RATES = Options(), {"a": 1, "b": {"c": 2}}, {"x": 1}
STEPS, COUNTS = ["cut"], collections.defaultdict(int)
A = B = C = D = E = F = G = H = GONE = 1
session = table = lock = None
def price(n): return n
def tax(n): return n
def current(): return options
""",
    "site-packages/shop/api.py": "from shop.core import STEPS, options",
    "editable/tool/__init__.py": "import types\nconfig = types.SimpleNamespace(level=0)",
}
HEAD = """
import sys
sys.path += [{folder!r} + "/site-packages", {folder!r} + "/editable"]
import meshwit
def run(function, items=(1, 2)):
    return list((map if "loop" in sys.argv else meshwit.map)(function, items))
"""


class Folder:
    """Runs programs without a peer."""

    def __init__(self, path):
        self.path = path
        for name, text in FILES.items():
            file = path / name if "/" in name else path / "program" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)

    def compose(self, source):
        return HEAD.format(folder=str(self.path)) + textwrap.dedent(source)

    def python(self, *arguments):
        home = {"MESHWIT_HOME": str(self.path), "XDG_CACHE_HOME": str(self.path), "IPYTHONDIR": str(self.path)}
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.path / "program",
            env=os.environ | home | {"PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            timeout=300,
        )
        assert done.returncode == 0, done.stderr
        return done

    def run(self, source, *arguments):
        (self.path / "program" / "main.py").write_text(self.compose(source))
        return self.python("main.py", *arguments)

    def compare(self, source):
        """Return the lines that a program prints, which must be those of a plain loop, without any warning."""
        done = self.run(source)
        assert (done.stdout.splitlines(), done.stderr) == (self.run(source, "loop").stdout.splitlines(), "")
        return done.stdout.splitlines()


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path)


def test_settings_of_real_libraries_apply(folder):
    source = """
        import csv, io, mpmath, model
        from PIL import Image, ImageFile
        mpmath.mp.dps = 50
        ImageFile.LOAD_TRUNCATED_IMAGES = True
        csv.excel.delimiter = ";"
        Image.linear_gradient("L").save(file := io.BytesIO(), "JPEG")
        print(run(model.gap))
        print(run(lambda data: Image.open(io.BytesIO(data)).getpixel((0, 0)), [file.getvalue()[:-200]]))
        print(run(lambda line: next(csv.reader([line], csv.excel)), ["a;b"]))
    """
    assert folder.compare(source) == ["[5e-11, 1e-10]", "[0]", "[['a', 'b']]"]


def test_every_form_of_assignment_applies(folder):
    source = """
        import contextlib, functools, importlib, shop.core, shop.core as core, tool
        from shop import api
        from shop.core import *

        shop.core.A = 2
        core.B += 2
        core.C: int = 4
        first, (core.D, *_) = 0, (5, 6)
        found = importlib.import_module("shop.core")
        found.E = 6
        setattr(core, "F", 7)
        del core.GONE
        core.NEW = {"added": lambda: 8}
        inner = LIMITS["b"]
        inner["c"] = LIMITS["a"] = 9
        for key in "yz":
            RATES[key] = 10
        core.STEPS += ["glue"]
        api.options.level = tool.config.level = 11
        Options.label = staticmethod(lambda: "new")
        core.tax = lambda n: 2 * n
        original = core.price

        @functools.wraps(original)
        def doubled(n):
            return 2 * original(n)
        core.price = doubled

        def never_called():
            core.COUNTS["a"] = core.UNSET = 1

        def main():
            import shop.core as local
            with contextlib.nullcontext(12) as local.G:
                local.H = 13

        def numbers(_):
            import shop.core as c, tool
            simple = c.A, c.B, c.C, c.D, c.E, c.F, c.G, c.H, c.options.level, tool.config.level, c.NEW["added"]()
            return simple, c.LIMITS, c.RATES, dict(c.COUNTS), hasattr(c, "GONE"), hasattr(c, "UNSET")

        def behaviour(n):
            from shop import api, core
            return api.STEPS, core.options.label(), core.tax(n), core.price(n)

        if __name__ == "__main__":
            main()
            print(run(numbers, [0]))
            print(run(behaviour, [4]))
    """
    numbers, behaviour = folder.compare(source)
    assert numbers.startswith("[((2, 3, 4, 5, 6, 7, 12, 13, 11, 11, 8),")
    assert behaviour == "[(['cut', 'glue'], 'new', 8, 8)]"


def test_imports_see_the_settings_that_they_saw_in_the_program(folder):
    source = """
        import mpmath, model, coarse
        mpmath.mp.dps = 50
        import late
        print(run(lambda n: (mpmath.mp.dps, model.bits(n), late.bits(n), coarse.digits(n))))
    """
    assert folder.compare(source) == [str([(50, 53, 168, 50)] * 2)]


def test_each_map_gets_the_present_value(folder):
    source = """
        from mpmath import mp
        from shop import core
        def read(_):
            return mp.prec, getattr(core, "EXTRA", None)
        def spoil(_):
            mp.dps = 7
        for step in range(3):
            mp.dps = 20 + step
            print(run(read))
        mp.prec, core.EXTRA = 200, 1
        print(run(read))
        vars(core).pop("EXTRA")
        list(meshwit.map(spoil, range(8)))
        print(run(read))
        with meshwit.Executor() as executor:
            for mp.dps in range(30, 60):
                assert executor.submit(read, 0).result() == read(0)
    """
    assert len(set(folder.compare(source))) == 5


def test_an_initializer_overrides_the_program_in_its_own_executor(folder):
    source = """
        import mpmath, model
        mpmath.mp.dps = 50
        def prepare():
            mpmath.mp.dps = 30
        def read():
            import model
            return mpmath.mp.dps
        for initializer in (prepare, None):
            with meshwit.Executor(initializer=initializer) as executor:
                print(executor.submit(read).result())
    """
    assert folder.run(source).stdout.split() == ["30", "50"]


def test_a_task_passes_settings_on_to_its_own_executor(folder):
    source = """
        import mpmath, model
        mpmath.mp.dps = 50
        print(run(lambda n: run(model.gap), [0]))
    """
    assert folder.compare(source) == ["[[5e-11, 1e-10]]"]


def test_a_package_that_no_task_uses_is_not_imported(folder):
    source = """
        import mpmath, shutil, shop.core
        mpmath.mp.dps = shop.core.A = 50
        shutil.rmtree(shop.__path__[0])
        print(run(lambda name: name.lower() in sys.modules, ["MPMATH", "SHOP"]))
    """
    done = folder.run(source)
    assert (done.stdout, done.stderr) == ("[False, False]\n", "")


def test_what_cannot_be_sent_is_named_once(folder):
    source = """
        import functools, sqlite3, threading
        from shop import core
        core.session = sqlite3.connect(":memory:")
        core.table = bytes(1 << 20)
        core.options.secret = 1
        core.current().level = 2
        core.price = functools.cache(core.price)
        core.lock = threading.Lock()
        def prepare():
            core.lock = threading.Lock()
        for _ in range(2):
            with meshwit.Pool(initializer=prepare) as pool:
                print(pool.map(abs, [-1]))
        core.session.close()
    """
    done = folder.run(source)
    named = [line.partition("shop.core.")[2].partition(":")[0] for line in done.stderr.splitlines()]
    assert named == ["session", "table", "options.secret", "current().level", "price"]
    assert done.stdout == "[1]\n[1]\n"


def test_what_a_worker_cannot_set_is_named(folder):
    source = """
        import types
        from shop import core
        vars(core)["session"] = types.SimpleNamespace()
        core.session.timeout = 3
        run(core.price)
    """
    assert "shop.core.session.timeout" in folder.run(source).stderr


def test_ordinary_assignments_cause_no_warning(folder):
    source = """
        import decimal, io, os, numpy, types
        from time import time
        from mpmath import *
        sys.stdout = io.TextIOWrapper(sys.stdout.detach(), encoding="utf-8")
        os.environ["LEVEL"] = os.environ[str(__name__)] = "3"
        decimal.getcontext().prec = 50
        time, matrix, args = [0], [[0]], types.SimpleNamespace()
        for index in range(1):
            time[index] = matrix[index][index] = numpy.asarray(time)[index] = args.out = 1
        def fill(os):
            os.path[0][len(os)].x = 1
        print(run(abs))
    """
    folder.compare(source)


NOTEBOOK = """
import sys
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
for cell in sys.argv[1:]:
    shell.run_cell(cell, store_history=True).raise_error()
"""


@pytest.mark.parametrize("form", ["command", "module", "notebook"])
def test_other_main_modules_count_too(folder, form):
    cells = [
        folder.compose("import model"),
        "from mpmath import mp as m; run(abs)",
        "m.dps = 50",
        "print(run(model.gap))",
    ]
    (package := folder.path / "program" / "study").mkdir()
    (package / "__main__.py").write_text("\n".join(cells))
    if form == "notebook":
        pytest.importorskip("IPython")
    arguments = {"command": ["-c", "\n".join(cells)], "module": ["-m", "study"], "notebook": ["-c", NOTEBOOK, *cells]}
    assert folder.python(*arguments[form]).stdout.endswith("[5e-11, 1e-10]\n")


def test_joblib_gets_the_settings(folder):
    pytest.importorskip("joblib")
    source = """
        import joblib, model, mpmath
        meshwit.register_joblib()
        with joblib.parallel_config("meshwit"):
            for mpmath.mp.dps in (50, 15):
                print(joblib.Parallel(2)(joblib.delayed(model.gap)(n) for n in (1, 2)))
    """
    assert folder.run(source).stdout == "[5e-11, 1e-10]\n[0.0, 0.0]\n"


def test_attack_other_people_do_not_get_a_password_in_a_setting(folder):
    source = """
        import msgspec
        from meshwit.pycall.caller_state.state_capture import capture_context
        from shop import core
        core.A = "".join(["hunter", "2"])
        print(msgspec.msgpack.encode(capture_context()).hex())
    """
    context = msgspec.msgpack.decode(bytes.fromhex(folder.run(source).stdout), type=CallerContext)
    own, other = (context.for_other_devices(same_person=is_same) for is_same in (True, False))
    assert b"hunter2" in msgspec.msgpack.encode(own)
    assert b"hunter2" not in msgspec.msgpack.encode(other)


def test_modules_and_their_objects_are_sent_by_name(folder):
    (folder.path / "program" / "store.py").write_text("import sqlite3\nbase = sqlite3.connect(':memory:')\nSEEN = []")
    source = """
        import functools, mpmath
        from mpmath import mp, mpf, pi, quad, sqrt
        from store import SEEN, base as database
        mp.dps = 30
        SEEN.append("copied")
        def precise(n):
            with mp.workdps(60):
                return str(sqrt(mpf(n)) * pi)
        print(run(lambda n: str(mpmath.sqrt(n))), run(lambda n: str(mp.sqrt(n))), run(precise), run(sqrt))
        print(run(functools.partial(quad, mpmath.sin), [[0, 1]]), run(lambda context: context is mp, [mp]))
        print(run(lambda n: mpmath.matrix([n]) / 3))
        print(run(lambda n: (database.execute("select ?", [n]).fetchone(), SEEN)))
        database.close()
    """
    assert "1.41421356237309504880168872421" in folder.compare(source)[0]


def test_what_describes_the_callers_device_is_not_replayed(folder):
    source = """
        import os, tempfile
        tempfile.tempdir = os.getcwd()
        print(run(lambda _: tempfile.gettempdir() == os.getcwd()))
    """
    assert folder.run(source).stdout == "[False, False]\n"


def test_an_own_object_that_is_sent_by_name_is_named_in_a_warning(folder):
    (folder.path / "program" / "conf.py").write_text("import threading, types\nmodel = types.SimpleNamespace(size=1)")
    source = """
        from conf import model, threading
        model.size, model.lock = 5, threading.Lock()
        run(lambda _: model.size)
    """
    assert "conf.model" in folder.run(source).stderr
