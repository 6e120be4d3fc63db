"""Python functions and the caller's hidden and temporary files, on hosts that have them under the same paths."""

import os
import tempfile
import textwrap
from pathlib import Path

import pytest

from tests.accounts import COPIES
from tests.gates import GATED, UNTIL_REFUSED, serve_gates
from tests.mesh.devices import label_devices
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices, separate_temporary_folder

pytestmark = pytest.mark.long

START = (
    GATED
    + UNTIL_REFUSED
    + """
import glob, os, shutil, tempfile, time
from pathlib import Path
import meshwit

def slowly(n):
    time.sleep(0.2)
    return f(n), os.environ["MESHWIT_TEST_DEVICE"]
"""
)
BOTH = """
with meshwit.Executor() as pool:
    elsewhere = pool.options(requires="not home").submit(slowly, 0)
    print(elsewhere.exception() or elsewhere.result()[1])
    if elsewhere.exception():
        results = map_until_refused(pool, slowly, range(8))
    else:
        results = pool.map(gated(slowly), range(8))
    print([value for value, _ in results])
print([f(n) for n in range(8)])
"""
ONES = "import zarr\ndef ones(path):\n    return zarr.create_array(path, data=zarr.ones((8, 4))[:], chunks=(1, 4))\n"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    require_netlab()
    folder = tmp_path_factory.mktemp("outside")
    home, temporary = folder / "anna", folder / "tmp"
    home.mkdir(), temporary.mkdir()

    def prepare(made):
        """Give both devices the same paths, with different contents."""
        label_devices(made)
        for device in made:
            separate_temporary_folder(device)
            device.account.replaced = {str(home): device.user_home, str(temporary): device.variables["TMPDIR"]}
            device.variables |= {"HOME": str(home), "TMPDIR": str(temporary)}
        made[1].account.disks = {"/dev/shm": "2G"}

    with own_devices(2, folder, "--slots", "1", prepare=prepare, variables=COPIES) as made:
        yield made


@pytest.fixture
def run(hosts):
    def run(code, main=BOTH, prefix=""):
        shell = Shell(Path(tempfile.mkdtemp(dir=hosts[1].hidden)), hosts[0])
        (shell.folder / "p.py").write_text(START + textwrap.dedent(code) + textwrap.dedent(main))
        run.folder = shell.folder
        with serve_gates(hosts):
            return shell(f"{prefix} python p.py")

    return run


CALLERS = {
    "shared memory": "d = tempfile.NamedTemporaryFile(dir='/dev/shm'); name = d.name\n"
    "f = lambda n: os.path.exists(name)",
    "a result in the temporary folder": "f = lambda n: Path(tempfile.gettempdir(), f'result{n}').write_text('x')",
    "a variable of a tool": "os.environ['HF_HOME'] = os.getcwd()\nf = lambda n: os.environ.get('HF_HOME') is None",
    "a virtual data set": """
        import h5py
        layout = h5py.VirtualLayout((8,), int)
        for n in range(8):
            with h5py.File(f"part{n}.h5", "w") as file:
                layout[n] = h5py.VirtualSource(file.create_dataset("d", data=[n + 1]))
        with h5py.File("all.h5", "w") as file:
            file.create_virtual_dataset("d", layout)
        f = lambda n: int(h5py.File("all.h5")["d"][n])
    """,
    "an external link": """
        import h5py
        with h5py.File("part.h5", "w") as part, h5py.File("all.h5", "w") as file:
            part["d"], file["d"] = [1], h5py.ExternalLink("part.h5", "d")
        f = lambda n: h5py.File("all.h5").get("d") is None
    """,
}
FETCHED = {
    "an array in the temporary folder": ONES + "z = ones(tempfile.mkdtemp())\nf = lambda n: int(z[n].sum())",
    "an array in the cache": ONES + "z = ones(Path.home() / '.cache/a')\nf = lambda n: int(z[n].sum())",
    "a path that the call computes": ONES
    + "ones(Path.home() / '.cache/zarr/b')\nf = lambda n: int(zarr.open(Path.home() / '.cache/zarr/b')[n].sum())",
    "a fixed temporary name": ONES
    + "ones(tempfile.gettempdir() + '/zarr-c')\nf = lambda n: int(zarr.open(tempfile.gettempdir() + '/zarr-c')[n, 0])",
    "an array in a module": ONES
    + """
ones(Path.home() / ".cache/zarr/d")
Path("conf.py").write_text("import os, zarr\\nSTORE = zarr.storage.LocalStore(os.path.expanduser('~/.cache/zarr/d'))")
import conf
f = lambda n: int(zarr.open(conf.STORE)[n].sum())
""",
    "an object with a computed path": ONES
    + """
ones(Path.home() / ".cache/mine")
code = "class Settings: store = zarr.storage.LocalStore(os.path.expanduser('enim/ehcac./~'[::-1]))"
Path("conf.py").write_text("import os, zarr\\n" + code)
import conf
f = lambda n: int(zarr.open(conf.Settings.store)[n].sum())
""",
    "a result in the cache": "import numpy\nf = lambda n: numpy.save(Path.home() / f'.result{n}', [n])",
    "a listing": "d = tempfile.TemporaryDirectory(); Path(d.name, 'a').touch(); name = d.name\n"
    "f = lambda n: len(glob.glob(name + '/*'))",
    "a copied variable": "os.environ['IN'] = os.getcwd()\nf = lambda n: os.listdir(dict(os.environ).get('IN', '/'))",
}
OWN = {
    "a temporary folder": """
        def f(n):
            with tempfile.TemporaryDirectory() as folder:
                Path(folder, "a").write_text("x" * n)
                return [os.path.getsize(path) for path in glob.glob(folder + "/*")]
    """,
    "a named file that is removed": """
        def f(n):
            (file := Path(tempfile.gettempdir(), f"scratch{os.getpid()}")).write_text("x" * n)
            return file.stat().st_size, file.unlink()
    """,
    "a temporary array": ONES + "def f(n):\n    with tempfile.TemporaryDirectory() as d: return int(ones(d)[n].sum())",
    "the settings of a package": """
        import dask.config
        (folder := Path.home() / ".config/dask").mkdir(parents=True, exist_ok=True)
        f = lambda n: dask.config.refresh()
    """,
    "a file that no device has": "import numpy\nf = lambda n: numpy.lib.npyio.DataSource().exists('/var/absent/.x')",
    "a variable with a default": """
        import subprocess
        os.environ["DATA"] = os.getcwd()
        f = lambda n: (os.environ.copy().get("DATA", "samples"), subprocess.getoutput("echo ${DATA:-samples}"))
    """,
    "a variable of a package": "os.environ['SSL_CERT_FILE'] = os.path.abspath('p.py')\n"
    "f = lambda n: 'SSL_CERT_FILE' in dict(os.environ) and not os.path.exists(dict(os.environ)['SSL_CERT_FILE'])",
}


def require_imports(code):
    for package in ("zarr", "h5py", "dask"):
        if f"import {package}" in code:
            pytest.importorskip(package)


@pytest.mark.parametrize("case", CALLERS)
def test_call_using_caller_file_runs_at_caller(run, case):
    require_imports(CALLERS[case])
    elsewhere, *_, distributed, serial = run(CALLERS[case]).stdout.splitlines()
    assert "uses the file" in elsewhere and distributed == serial


@pytest.mark.parametrize("case", OWN | FETCHED)
def test_a_call_with_its_own_or_fetched_files_runs_anywhere(run, case):
    require_imports(code := (OWN | FETCHED)[case])
    done = run(code)
    place, distributed, serial = done.stdout.splitlines()
    assert (place, distributed, done.stderr) == ("d1", serial, "")


@pytest.mark.parametrize(
    "value", ["int(zarr.open(path)[0].sum())", "len(glob.glob('data/*'))"], ids=["temporary", "relative"]
)
def test_an_initializer_uses_the_files_of_the_caller(run, value):
    pytest.importorskip("zarr")
    main = f"""
        ones(path := tempfile.mkdtemp())
        os.system("mkdir data; touch data/a data/b data/c data/d")
        def prepare():
            global VALUE
            VALUE = {value}
        f = lambda n: VALUE
        with meshwit.Executor(initializer=prepare) as pool:
            found = set(pool.map(gated(slowly), range(8)))
        with meshwit.Executor(initializer=prepare, requires="not home") as pool:
            call = pool.submit(slowly, 0)
            print(sorted(found | (set() if call.exception() else {{call.result()}})))
    """
    assert run(ONES, main).stdout == "[(4, 'd0'), (4, 'd1')]\n"


def test_dask_is_not_limited_to_the_cores_of_its_caller(run):
    pytest.importorskip("dask")
    main = """
        import dask
        @gated
        def span():
            began = time.time()
            time.sleep(1)
            return began, time.time()
        with dask.config.set(num_workers=1), meshwit.Executor() as pool:
            spans = sorted(dask.compute(*(dask.delayed(span)() for _ in range(8)), scheduler=pool))
        print(any(later[0] < earlier[1] for earlier, later in zip(spans, spans[1:])))
    """
    assert run("", main).stdout == "True\n"


def test_a_dask_merge_keeps_all_rows(run):
    pytest.importorskip("dask.dataframe")
    main = """
        import dask.dataframe as dd, pandas as pd
        frame = pd.DataFrame({"id": range(8000), "x": 1})
        def spread():
            return dd.from_pandas(frame, 16).map_partitions(gated(lambda part: time.sleep(0.3) or part), meta=frame[:0])
        with meshwit.Executor() as pool:
            print(pool.options(requires="not home").submit(lambda: len(dd.from_pandas(frame, 2))).result())
            for shuffled in ((slow := spread()).merge(slow, on="id"), spread().shuffle("id")):
                print(len(shuffled.compute(scheduler=pool)))
    """
    assert run("", main).stdout.split() == ["8000"] * 3


@pytest.mark.parametrize(
    ("options", "lines"), [("requires='not home'", 1), ("requires='not home', retries=1", 2), ("", 1)]
)
def test_a_call_that_raises_keeps_its_exception_and_files(run, options, lines):
    code = """
        @gated
        def fit(n):
            os.makedirs("ck", exist_ok=True)
            with open(f"ck/{n}.txt", "a") as file:
                print("saved", file=file)
            time.sleep(0.2)
            raise RuntimeError("diverged")
    """
    main = f"""
        with meshwit.Executor({options}) as pool:
            for error in [call.exception() for call in [pool.submit(fit, n) for n in range(4)]]:
                print(repr(error), "in fit" in error.__notes__[-1])
    """
    assert run(code, main).stdout == "RuntimeError('diverged') True\n" * 4
    saved = {name: (run.folder / "ck" / name).read_text() for name in os.listdir(run.folder / "ck")}
    assert saved == {f"{n}.txt": "saved\n" * lines for n in range(4)}
