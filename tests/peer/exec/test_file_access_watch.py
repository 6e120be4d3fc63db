"""The watch over files, in a process of its own: it cannot be removed again."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

WATCHED = """
import sys
from pathlib import Path
from meshwit.attempts.causes import DiscardError
from meshwit.pycall.worker.file_guard import ForeignFiles

folder = Path(sys.argv[1])
exists = ForeignFiles(folder / "work", [], folder / "modules").checked(Path.exists)
assert exists(folder)
try:
    exists(Path.home() / "tariff.txt")
except DiscardError as error:
    print(error)
"""


def test_home_in_system_folder_is_device_local(tmp_path):
    (tmp_path / "work").mkdir()
    home = str(tmp_path / "home")
    variables = os.environ | {"HOME": home, "USERPROFILE": home, "TMPDIR": str(tmp_path)}
    said = subprocess.check_output([sys.executable, "-c", WATCHED, str(tmp_path)], env=variables, text=True)
    assert said.startswith(f"it uses the file {home}")


ENDING = """
import os, sys
from pathlib import Path
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.worker.file_accesses import FileAccesses, Workspace
from meshwit.pycall.worker.file_guard import ForeignFiles

class Log:
    def __del__(self, open=os.open, write=os.write, path=os.devnull):
        open(path, 0)
        write(1, b"closed")

folder = Path(sys.argv[1])
store = BlobStore(folder / "blobs")
ForeignFiles(folder / "work", [], folder / "modules", FileAccesses(Workspace(folder, store), store))
sys.kept = list(sys.modules.values()), Log()  # Python empties these modules, and `sys` last
"""


def test_a_finalizer_can_open_files_while_python_ends(tmp_path):
    ended = subprocess.run([sys.executable, "-c", ENDING, str(tmp_path)], capture_output=True, text=True, check=True)
    assert (ended.stdout, ended.stderr) == ("closed", "")


ASKED = """
import glob, os, pickle, sys, tempfile
from pathlib import Path
from meshwit.attempts.causes import DiscardError
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.files.unpacked_modules import ABOVE

scratch = Path(sys.argv[1])
(scratch / "work" / ABOVE).mkdir(parents=True)
os.chdir(scratch / "work" / ABOVE)
watch = ForeignFiles(Path.cwd(), [scratch, Path("/projects/gas/.venv")], scratch / "modules")
try:
    watch.checked(lambda text: (pickle.dumps(eval(text, {**globals(), "use": __import__})),))(sys.argv[2])
except DiscardError:
    print("at home")
"""


@pytest.mark.skipif(sys.platform != "linux", reason="folders of Linux")
@pytest.mark.parametrize(
    ("use", "is_foreign"),
    [
        ("glob.glob('../data/*.csv')", True),
        ("os.makedirs('../../reports', exist_ok=True)", True),
        ("os.listdir('..')", True),
        ("(Path.cwd().parents[2] / 'data').exists()", True),
        ("os.path.abspath('../data')", True),
        ("os.listdir('/projects/gas')", True),
        ("os.path.exists('/projects/gas/.cache/fit')", True),
        ("os.path.exists('/opt/data/a.csv')", True),
        ("Path('/opt/data/a.csv').exists()", True),
        ("Path('~/.myapp.toml').expanduser().read_text()", True),
        ("use('shutil').rmtree('/projects/gas/absent', ignore_errors=True)", True),
        ("list(os.fwalk('/projects/gas/absent'))", True),
        ("glob.glob('/run/media/card/*')", True),
        (r"""use('duckdb').sql("from '/projects/a.csv'")""", True),
        (r"""use('duckdb').sql("from glob('data/*')")""", True),
        ("use('duckdb').connect().execute('from read_csv(?)', ['/projects/a'])", True),
        ("use('duckdb').sql('select 1').write_csv('/projects/a')", True),
        ("use('polars').DataFrame({'a': [1]}).write_parquet('/projects/a')", True),
        ("use('sqlite3').connect(':memory:').execute('attach ? as a', ['/projects/a'])", True),
        ("use('python_calamine').CalamineWorkbook.from_path('/projects/a.xlsx')", True),
        ("use('sqlite3').connect(':memory:').execute('vacuum').fetchall()", False),
        (r"""(lambda t: use('duckdb').sql("select 'a/b' from t").fetchall())(use('polars').DataFrame([1]))""", False),
        (r"""use('duckdb').sql("-- don't\nfrom '/projects/a.txt'")""", True),
        (r"""use('duckdb').sql(r"select regexp_extract('/a1.txt', '\d+')").fetchall()""", False),
        ("use('polars').DataFrame([1]).write_csv(separator=';')", False),
        ("use('pyarrow.fs').fs.LocalFileSystem().get_file_info('data/a.csv').is_file", True),
        ("(use('pandas').DataFrame({'a': [1]}).to_parquet(p := scratch / 'a'), use('pandas').read_parquet(p))", False),
        ("os.path.realpath('/projects/gas/.venv/lib')", False),
        ("use('scipy').__name__", False),
        ("use('codeop').compile_command('if x:')", False),
        ("os.path.exists('/proc/cpuinfo')", False),
        ("tempfile.TemporaryDirectory().cleanup()", False),
    ],
)
def test_paths_escaping_caller_folder(tmp_path, use, is_foreign):
    assert bool(subprocess.check_output([sys.executable, "-c", ASKED, str(tmp_path), use])) is is_foreign
