"""On every Python version, a process that follows a Windows caller computes what Windows does.

`tests/systems/like_loop.py` compares whole jobs with Windows itself, but only with one Python. The values here come
from running the same lines there.
"""

import ast
import os
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.also_in("lowest")]
FOLLOW = """
import os
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.worker.conventions import file_functions, path_objects, separators, text_files
from meshwit.workspace.listed_names import sort_like

if os.name != "nt":
    import numpy
    text_files.TextFiles().follow(CallerSystem("windows", "cp1252", "cp1252", True))
    sort = lambda folder, names: sort_like(names, (), "windows")
    file_functions.order_listings(separators.to_device, lambda folder: True, sort)
    path_objects.install(os.getcwd())
    separators.install()
    file_functions.spell_paths(separators.to_device, lambda source, target: separators.to_device(target))

import fnmatch, glob, gzip, io, pickle, posixpath, shutil, subprocess, sys, tarfile, tempfile, zipfile
import cloudpickle, numpy
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath

def written(write):
    write("o")
    return Path("o").read_bytes()

def use(file, *calls):
    with file:
        return [getattr(file, name)(*arguments) for name, *arguments in calls][-1]

def packed(archive, add, names):
    with archive:
        getattr(archive, add)("data\\\\b.csv")
        return getattr(archive, names)()

def returned(path):
    '''What a Windows caller loads. It joins the pickled parts by the rules of the system that they come from.'''
    sent = (PureWindowsPath if os.name == "nt" else PurePosixPath)(*path.__reduce__()[1])
    return str(PureWindowsPath(sent.as_posix()))

class Holder:
    opener = open
"""
NAMES = ["A.CSV", "b.csv", "C.csv", "_d.csv"]
CASES = {
    "glob.glob('data/*.csv')": [f"data\\{name}" for name in NAMES],
    "glob.glob('data\\\\[a-b].*')": ["data\\A.CSV", "data\\b.csv"],
    "[str(path) for path in Path('data').glob('*.csv')]": [f"data\\{name}" for name in NAMES],
    "[f'{path}' for path in Path().glob('data\\\\a*')]": ["data\\A.CSV"],
    "[path.name for path in sorted(Path().rglob('*.Csv'))]": ["_d.csv", *NAMES[:3]],
    "[path.name for path in Path('data').iterdir()]": NAMES,
    "[entry.path for entry in os.scandir('data')][:1]": ["data\\A.CSV"],
    "[folder for folder, *_ in os.walk('data')]": ["data"],
    "fnmatch.filter(['a.JPG', 'b.png'], '*.jpg'), Path('a.JPG').match('*.jpg')": (["a.JPG"], True),
    "Path('a') == Path('A'), len({Path('a'), Path('A')})": (True, 1),
    "Path('data\\\\b.csv').stem, PurePath('a\\\\b').parts, (Path('a') / 'b\\\\c').name": ("b", ("a", "b"), "c"),
    "os.path.join('a/b', Path('c/d')), posixpath.join('a', 'b'), os.sep": ("a/b\\c\\d", "a/b", "\\"),
    "{(os.sep, os.path.sep) for _ in range(100)}, os.fspath(Path('a/b'))": ({("\\", "\\")}, "a\\b"),
    "os.path.relpath(os.path.abspath('data\\\\b.csv')), os.path.basename('a\\\\b')": ("data\\b.csv", "b"),
    "(Path('x') / 'C:\\\\a\\\\b').parts, Path('C:/a').is_absolute()": (("C:\\", "a", "b"), True),
    "[str(folder) for folder in Path('C:/a/b').parents], Path('C:/a').as_uri()": (["C:\\a", "C:\\"], "file:///C:/a"),
    "str(Path('C:/A/b').relative_to('C:/A')), Path('C:/A') == Path('c:/a'), Path('D:/a').anchor": ("b", True, "D:\\"),
    "str(pickle.loads(pickle.dumps(Path('C:/a')))), str(Path('C:/a').absolute())": ("C:\\a", "C:\\a"),
    "returned(Path('x') / Path('C:/a')), returned(Path('C:/a', 'D:/b', 'c'))": ("C:\\a", "D:\\b\\c"),
    "os.path.exists(os.path.join(tempfile.mkdtemp(dir=os.getcwd()), '.'))": True,
    "packed(zipfile.ZipFile(io.BytesIO(), 'w'), 'write', 'namelist')": ["data/b.csv"],
    "packed(tarfile.open(fileobj=io.BytesIO(), mode='w'), 'add', 'getnames')": ["data/b.csv"],
    "use(open('data\\\\b.csv'), ['read']), use(Holder().opener('data/b.csv'), ['read'])": ("é\n", "é\n"),
    "written(lambda name: Path(name).write_text('5€\\n'))": b"5\x80\r\n",
    "written(lambda name: use(open(name, 'w', newline='', encoding='utf-8'), ['write', 'é\\n']))": b"\xc3\xa9\n",
    "written(lambda name: numpy.savetxt(name, [], header='é'))": b"# \xe9\r\n",
    "gzip.decompress(written(lambda name: use(gzip.open(name, 'wt'), ['write', 'é\\n'])))": b"\xe9\r\n",
    "use(open('o', 'w+'), ['write', 'é\\n'], ['seek', 0], ['read']), Path('o').read_bytes()": ("é\n", b"\xe9\r\n"),
    "isinstance(sys.__stdout__, io.TextIOWrapper), os.linesep": (True, "\r\n"),
    "subprocess.check_output([sys.executable, '-c', 'print(chr(233))'], text=True)": "é\n",
    "all(pickle.loads(cloudpickle.dumps(each)) is each for each in (os, os.listdir, os.path.join, open))": True,
}


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    (data := tmp_path_factory.mktemp("work") / "data").mkdir()
    for name in reversed(NAMES):
        (data / name).write_bytes(b"\xe9\r\n")
    lines = "".join(f"print(ascii(({case})))\n" for case in CASES)
    (data.parent / "main.py").write_text(FOLLOW + lines, encoding="utf-8")
    variables = os.environ | ({"PYTHONUTF8": "0"} if os.name == "nt" else {"LC_ALL": "C.UTF-8"})
    variables.pop("PYTHONIOENCODING", None)
    done = subprocess.run([sys.executable, "main.py"], cwd=data.parent, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return dict(zip(CASES, map(ast.literal_eval, done.stdout.splitlines()), strict=True))


@pytest.mark.parametrize("case", CASES, ids=range(len(CASES)))
def test_it_computes_what_windows_does(results, case):
    assert results[case] == CASES[case]
