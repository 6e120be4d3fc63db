"""The processes of a Python program are forked from a template, and behave as if they had made its imports."""

import ast
import os
import textwrap

import pytest

from meshwit.lazy import is_installed
from tests.accounts import ROOT
from tests.file_view.environments import ACTIVATE, PACKAGES, make_environment
from tests.file_view.system_stand_ins import write_files
from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.long
SLOTS = 16
NOTE_IMPORTER = """
import os, sys
sys.importers = {}
class Finder:
    def find_spec(name, *_):
        sys.importers.setdefault(name, os.getpid())
sys.meta_path.insert(0, Finder)
"""
"""Lets a process tell which one has imported a module, without asking meshwit."""
PROGRAM = """
import os, sys, time, meshwit
{head}
def call(_):
    time.sleep({seconds})
    return os.getpid(), {result}
if __name__ == "__main__":
    with meshwit.Executor(requires=sys.argv[1], {options}) as executor:
        {opened}
        print(list(executor.map(call, range({calls}))))
"""
TOOL = """
import os
VERSION, MODE, setting = 1, os.environ.get("TOOL_MODE"), "default"
CONFIG = open("toolrc").read() if os.path.exists("toolrc") else None
"""


@pytest.fixture(scope="module")
def desk():
    def prepare(desk):
        write_files(desk.base, {"site/sitecustomize.py": NOTE_IMPORTER})
        for device in desk.devices:
            device.variables["PYTHONPATH"] = f"{desk.base}/site:{ROOT}"

    with desk_of(2, "--slots", str(SLOTS), prepare=prepare) as made:
        yield made


class Programs:
    """Runs programs whose calls are all on the caller's device, or all on the other one."""

    def __init__(self, desk, place, name):
        self.desk, self.place, self.shell = desk, place, desk.shell(name)
        self.activation = ""

    def install(self, packages):
        make_environment(self.desk, self.shell, {name: textwrap.dedent(text) for name, text in packages.items()})
        self.activation = f"{ACTIVATE}; "

    def run(self, head, result, *, before="", calls=3, seconds=0.3, options="", opened="pass"):
        """Return the process and the result of each call."""
        fields = {"calls": calls, "seconds": seconds, "options": options, "opened": opened}
        text = PROGRAM.format(head=textwrap.dedent(head), result=result, **fields)
        (self.shell.folder / "program.py").write_text(text)
        return ast.literal_eval(self.shell(f"{self.activation}{before} python program.py '{self.place}'").stdout)

    def agree(self, head, result, **options):
        """Return the result that all calls have."""
        (result,) = {result for _, result in self.run(head, result, **options)}
        return result

    def is_forked(self, module, head="", **options):
        """Whether the processes have a module from a template."""
        head = head or f"import {module}"
        return self.agree(head, f"{module} and sys.importers['{module}'] != os.getpid()", **options)


@pytest.fixture(params=["not home", "home"])
def programs(desk, request):
    return Programs(desk, request.param, f"job{id(request)}")


@pytest.mark.main_path
def test_a_device_imports_once_for_the_first_program_and_not_for_the_second(desk, programs):
    head, result = "from sklearn.ensemble import RandomForestClassifier as F", "F and sys.importers['sklearn.base']"
    first = programs.run(head, result, calls=SLOTS, seconds=5)
    elsewhere = Programs(desk, programs.place, f"{programs.shell.folder.name}-next")
    second = elsewhere.run(head, result, calls=SLOTS, seconds=5)
    processes, importers = zip(*first, *second, strict=True)
    assert len(set(processes)) > SLOTS and len(set(importers)) == 1 and importers[0] not in processes


@pytest.mark.main_path
def test_what_has_changed_takes_effect_and_no_setting_stays(programs):
    programs.install({"tool.py": TOOL})
    state = "(tool.VERSION, tool.MODE, tool.CONFIG, tool.setting, own.N, sys.importers['tool'] != os.getpid())"

    def run(head="", before=""):
        return programs.agree(f"import tool, own\n{head}", state, before=before)

    assert run(before="echo N = 1 > own.py;") == (1, None, None, "default", 1, True)
    assert run("tool.setting = 'mine'") == (1, None, None, "mine", 1, True)
    assert run(before="echo N = 22 > own.py;") == (1, None, None, "default", 22, True)
    assert run(before="TOOL_MODE=fast") == (1, "fast", None, "default", 22, True)
    assert run(before="echo -n a > toolrc;") == (1, None, "a", "default", 22, True)
    assert run(before="echo -n bb > toolrc;") == (1, None, "bb", "default", 22, True)
    assert run(before=f"rm toolrc; sed -i 's/= 1,/= 20,/' {PACKAGES}/tool.py;") == (20, None, None, "default", 22, True)


def test_a_new_module_takes_the_place_of_a_missing_or_installed_one(programs):
    optional = "import base\ntry:\n import extra\nexcept ImportError:\n extra = None\n"
    programs.install({"tool.py": optional, "base.py": "N = 1"})
    state = "(tool.base.N, bool(tool.extra))"
    assert programs.agree("import tool", state) == (1, False)
    assert programs.agree("import tool", state, before=f"touch {PACKAGES}/extra.py;") == (1, True)
    assert programs.agree("import tool", state, before="echo N = 2 > base.py;") == (2, True)


def test_a_package_that_keeps_its_folder_gets_each_programs(programs):
    programs.install({"tool.py": "import os; FOLDER = os.getcwd()"})
    for name in "ab":
        folder = programs.agree("import tool", "tool.FOLDER", before=f"mkdir {name}; cp program.py {name}; cd {name};")
        assert os.path.basename(folder) == name


def test_a_template_has_only_what_the_program_imports_and_its_calls_need(programs):
    programs.install({"tool.py": "", "plots.py": "import tool; tool.is_patched = True"})
    state = "hasattr(tool, 'is_patched')"
    assert programs.agree("import tool, plots", f"plots and {state}")
    assert not programs.agree("import tool", state)
    programs.install({"other.py": "", "heavy.py": ""})
    assert not programs.agree("import other, heavy; heavy.__name__", "other and 'heavy' in sys.importers")


def test_a_template_loads_while_an_executor_has_no_calls_yet(programs):
    programs.install({"tool.py": "import time; IMPORTED_AT = time.time()"})
    opened = "time.sleep(15); open('opened', 'w').write(str(time.time()))"
    imported_at = programs.agree("import tool", "tool.IMPORTED_AT", opened=opened)
    assert imported_at < float((programs.shell.folder / "opened").read_text())


def test_processes_draw_different_numbers(programs):
    makers = "own, of_numpy, legacy = random.Random(), numpy.random.default_rng(), numpy.random.RandomState()"
    programs.install({"tool.py": f"import random, numpy.random; {makers}"})
    draws = "tool.own.random(), tool.of_numpy.random(), tool.legacy.rand(), random.random(), numpy.random.randn()"
    head = f"import random, numpy, tool\nfirst = []\ndef draw(): first[:] = first or [{draws}]; return first"
    for _ in range(2):
        drawn = dict(programs.run(head, "draw()", calls=4, seconds=1))
        assert len({number for numbers in drawn.values() for number in numbers}) == 5 * len(drawn) > 5
    assert programs.is_forked("tool")


UNSAFE = {
    "thread": "import threading, time; threading.Thread(target=time.sleep, args=[99], daemon=True).start()",
    "descriptor": "file = open(__file__)",
    "process": "import subprocess; child = subprocess.Popen(['sleep', '20'], stdout=-3, stderr=-3)",
    "generator": "import os, random; generator = random.Random(os.getpid())",
    "seed": "import random; random.seed(7)",
    "numpy's seed": "import numpy; numpy.random.seed(7)",
    "identifier": "import uuid; ID = uuid.uuid4()",
    "number": "import random; BASE = random.Random().randrange(10**6)",
    "numpy's number": "import numpy; generator = numpy.random.default_rng(); BASE = generator.random()",
    "arguments": "import sys; ARGUMENTS = sys.argv[1:]",
    "kept arguments": "from sys import argv",
    "crash": "import os, traceback; any('forking' in at.filename for at in traceback.extract_stack()) and os._exit(1)",
}


@pytest.mark.parametrize("kind", UNSAFE)
def test_a_package_that_a_fork_would_break_is_imported_after_it(programs, kind):
    programs.install({"safe.py": "", "unsafe.py": UNSAFE[kind]})
    result = "(safe and sys.importers['safe'] != os.getpid(), unsafe and sys.importers['unsafe'] != os.getpid())"
    assert programs.agree("import safe, unsafe", result) == (kind != "crash", False)


def test_code_that_prepares_an_import_runs_before_it(programs):
    programs.install({"tool.py": TOOL, "base.py": "N = 1", "late.py": "import base; N = base.N"})
    head = "import tool\ndef prepare(): os.environ['TOOL_MODE'] = 'worker'"
    assert programs.agree(head, "tool.MODE", options="initializer=prepare") == "worker"
    assert programs.agree("import base; base.N = 2; import late", "late.N") == 2
    assert (
        programs.agree("import patch, late", "patch and late.N", before="echo 'import base; base.N = 3' > patch.py;")
        == 3
    )


@pytest.mark.parametrize(
    "source",
    [
        "os.environ['TOOL_MODE'] = 'brief'; import tool; del os.environ['TOOL_MODE']",
        "os.environ.setdefault('TOOL_MODE', 'brief'); from inner import tool; os.environ.pop('TOOL_MODE')",
        "with mock.patch.dict(os.environ, TOOL_MODE='brief'): import tool",
    ],
)
def test_a_variable_that_is_set_only_for_an_import_reaches_it(programs, source):
    programs.install({"tool.py": TOOL, "other.py": ""})
    own = f"import os; from unittest import mock; os.environ['A'] = '1'; import other; os.environ['B'] = '1'\n{source}"
    write_files(programs.shell.folder, {"own.py": own, "inner.py": "import tool"})
    assert programs.agree("import own", "(own.tool.MODE, sys.importers['other'] != os.getpid())") == ("brief", True)


@pytest.mark.parametrize("also", ["", "file = open(__file__)"], ids=["safe", "unsafe"])
def test_an_import_for_its_effects_keeps_its_place(programs, also):
    patcher = f"import base; base.N = 3; {also}"
    programs.install({"base.py": "N = 1", "patcher.py": patcher, "late.py": "import base; N = base.N"})
    assert programs.agree("import patcher, late", "late.N") == 3


def test_a_forked_process_has_no_privileges(programs):
    head = "import numpy\ndef read(): return [line for line in open('/proc/self/status') if 'CapEff' in line][0]"
    assert int(programs.agree(head, "numpy and read()").split()[1], 16) == 0 and programs.is_forked("numpy")


def test_a_named_map_misses_after_an_upgrade(programs):
    programs.install({"tool.py": "def f(n): return n", "tool-1.dist-info/METADATA": "Name: tool\nVersion: 1\n"})
    line = f"""python -c "import meshwit, tool; print(*meshwit.map(tool.f, [1], name='m{id(programs)}'))" """
    upgrade = (
        f"cd {PACKAGES}; echo 'def f(n): return -n' > tool.py; mv tool-1.* tool-2.dist-info; sed -i s/1/2/ tool-2*/*"
    )
    assert programs.shell(f"{ACTIVATE}; {line}; ({upgrade}); {line}").stdout.split() == ["1", "-1"]


LIBRARIES = {
    "polars": "polars.DataFrame({'a': range(10**5)}).group_by(polars.col('a') % 2).len()['len'].sum() // 10**5",
    "torch": "int((torch.ones(300, 300) @ torch.ones(300, 300))[0, 0]) // 300",
    "numba": "numba.njit(parallel=True)(lambda a: a.sum())(__import__('numpy').ones(1)) == 1",
    "onnxruntime": "int(onnxruntime.InferenceSession(onnxruntime.datasets.get_example('mul_1.onnx')) is not None)",
}
POOL_SIZES = {
    "polars": "polars.thread_pool_size()",
    "torch": "torch.get_num_threads()",
    "numba": "numba.get_num_threads()",
}
DRAWS = {"torch": "torch.rand(1).item()", "faker": "faker.Faker().uuid4()"}
in_heavy_stage = pytest.mark.only_in("torch")


def for_installed(names):
    skip = {name: pytest.mark.skipif(not is_installed(name), reason=f"{name} is not installed") for name in names}
    return pytest.mark.parametrize("name", [pytest.param(name, marks=skip[name]) for name in names])


@in_heavy_stage
@for_installed(LIBRARIES)
def test_libraries_with_threads_work(programs, name):
    head = f"import {name}" + ".datasets" * (name == "onnxruntime")
    assert programs.agree(head, LIBRARIES[name], options="cores=2") == 1
    assert programs.is_forked(name) or name in ("onnxruntime", "polars")  # their imports start a thread
    if size := POOL_SIZES.get(name):
        assert programs.agree(head, size) == 1


@in_heavy_stage
@for_installed(DRAWS)
def test_libraries_draw_different_numbers(programs, name):
    drawn = [value for _ in range(2) for _, value in programs.run(f"import {name}", DRAWS[name], seconds=1)]
    assert len(set(drawn)) == len(drawn) and programs.is_forked(name)
