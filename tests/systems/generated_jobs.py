"""Folders and jobs that depend on the system as people's own do. The same seed gives the same case.

This module runs on the caller's system, and uses nothing of meshwit. Each task of a job writes only its own files.
"""

import hashlib
import os
import random
import shutil
from pathlib import Path
from typing import NamedTuple

IS_WINDOWS = os.name == "nt"
KINDS = ("calls", "each", "script", "calls", "map", "calls", "each", "script", "calls")
STEMS = ("alpha", "Beta", "_under", "Zürich", "été", "GAMMA", "a b", "x10", "x9", "Ärger", "[raw]", "日記")
ENDINGS = (".csv", ".csv", ".CSV", ".Csv")
KEPT = ".meshwit-undo"
"""Holds replaced files until a job is undone, if the folder is on another drive than the journals."""
LINES = ("Müller;5€", "café;7", "naïve;11", "plain;2")

IMPORTS = """
import csv, fnmatch, glob, gzip, hashlib, io, json, os, shutil, subprocess, sys, tarfile, tempfile, time, zipfile
from os import listdir
from os.path import exists, getsize, join
from pathlib import Path, PurePath
import numpy
PATTERN = os.path.join("data", "*.csv")
"""
STEPS = (
    # Patterns and listings.
    "yield glob.glob(PATTERN)",
    "yield glob.glob('Bilder/*.jpg'), glob.glob('bilder/*.JPG')",
    "yield glob.glob('**/*.csv', recursive=True, root_dir='data')",
    "yield [str(each) for each in Path('data').glob('*.csv')]",
    "yield sorted(Path('Bilder').rglob('*.jpg')), max(Path('Bilder').iterdir())",
    "yield os.listdir('data'), listdir(Path('Bilder'))",
    "yield [(each.name, each.path, each.is_file()) for each in os.scandir(join('Bilder', 'Früher'))]",
    "yield list(os.walk('Bilder')), list(os.walk('data', topdown=False))",
    "yield fnmatch.filter(os.listdir('Bilder'), '[a-z]*.jpg'), Path(path).match('*.csv')",
    "yield [hashlib.sha1(Path(each).read_bytes()).hexdigest() for each in glob.glob('groß/*.bin')]",
    # Letter case and separators.
    "yield exists(str(path).upper()), os.path.isfile('SETTINGS.INI'), Path('DATA').is_dir(), getsize(path)",
    "yield os.path.basename(path), os.path.dirname(path), Path(path).stem, PurePath(path).parts",
    "yield str(path).split(os.sep), os.path.normpath(path), os.path.relpath(os.path.abspath(path)), f'{Path(path)}'",
    "yield Path(path) == Path(str(path).swapcase()), len({Path('a'), Path('A')}), os.path.normcase(path)",
    "Path(out + '.Mark').write_bytes(b'\\x1a'); yield exists(out + '.MARK')",
    # Text.
    "with open(path) as file: yield file.read(), file.name",
    "yield Path('settings.ini').read_text(), Path('.hidden').read_text()",
    "with open(out + '.txt', 'w') as file: print('Müller 5€', name.encode(), file=file)",
    "Path(out + '.md').write_text(Path(path).read_text().upper())",
    "with open(out + '.log', 'a') as file: file.write('é\\n')",
    "with open(out + '.tab', 'w', newline='') as file: csv.writer(file).writerows([['é', 1], ['a\\nb', 2]])",
    "with open(out + '.json', 'w') as file: json.dump({'é': [1]}, file, indent=1, ensure_ascii=False)",
    "with open(out + '.both', 'w+') as file: file.write('é\\nb\\n'); file.seek(0); yield file.readlines()",
    "with gzip.GzipFile(out + '.gz', 'w', mtime=0) as raw, io.TextIOWrapper(raw) as file: file.write('é\\n')",
    "with tempfile.TemporaryFile('w+') as file: file.write('é\\n'); file.seek(0); yield file.buffer.read()",
    "numpy.savetxt(out + '.num', numpy.eye(2), header='é'); yield os.linesep",
    # Whole files.
    "yield shutil.copyfile('table.dbf', out + '.dbf') and getsize(out + '.dbf')",
    "os.makedirs(join(out, 'tief', 'Er'), exist_ok=True); shutil.copy(path, join(out, 'tief', 'Er'))",
    "with zipfile.ZipFile(io.BytesIO(), 'w') as packed: packed.write(path); yield packed.namelist()",
    "with tarfile.open(fileobj=io.BytesIO(), mode='w') as packed: packed.add(path); yield packed.getnames()",
    "Path(out + '.part').write_bytes(b'new\\r\\n\\x1a'); os.replace(out + '.part', out + '.old')",
    "os.remove(out + '.stale'); yield exists(out + '.stale')",
    "try: os.rename(out + '.first', out + '.second')\n    except FileExistsError: yield 'taken'",
    "os.makedirs(out + '.d'); yield shutil.copy2(path, out + '.d'), json.dumps([Path(path)], default=str)",
    "yield shutil.copytree(join('data', 'Sub dir'), out + '.tree'), os.fspath(Path(path))",
    "yield subprocess.check_output([sys.executable, 'tool.py', 'plain', str(path), out + '.sub'])",
    "with zipfile.ZipFile(io.BytesIO(), 'w') as packed: packed.writestr(out, b''); yield packed.namelist()",
    "os.remove(out + '.bak'); Path(out + '.BAK').write_text('é')",
)
LINUX_STEPS = (
    # Wine ignores such a rename, unlike Windows.
    "os.rename(out + '.pic', out + '.PIC'); yield exists(out + '.pic'), getsize(out + '.PIC')",
)
WINDOWS_STEPS = (
    "with open(str(path).swapcase()) as file: yield file.read()",
    "Path(out.upper() + '.OLD').write_text('é\\n')",
    "yield glob.glob('DATA\\\\*.csv'), Path('bilder\\\\früher').exists()",
)
ITEMS = (
    "glob.glob('data/*.[cC][sS][vV]')",
    "list(Path('data').glob('*.[cC][sS][vV]'))",
    "[join('data', name) for name in os.listdir('data') if '.' in name]",
    "['data/' + name for name in os.listdir('data') if '.' in name]",
)

TOOL = '''
"""Changes files as small tools do. It handles only bytes, since a program behaves as on the device that runs it."""
import glob, hashlib, os, shutil, sys, time

action, path, out = sys.argv[1:]
time.sleep(0.1)
data = open(path, "rb").read()
if action == "large":
    data += b"".join(hashlib.sha1(open(name, "rb").read()).digest() for name in sorted(glob.glob("gro*/*.bin")))
if action == "hidden":
    data += open(".hidden", "rb").read() if os.path.exists(".hidden") else b"none"
if action == "table":
    shutil.copy("table.dbf", out + ".dbf")
if action == "move":
    os.replace(path, out + ".moved")
if action == "delete":
    os.remove(out + ".stale")
if action == "edit":
    open(path, "wb").write(data[::-1])
with open(out + ".old", "ab" if action == "append" else "wb") as file:
    file.write(data + b"\\x1a")
print(hashlib.sha1(data).hexdigest(), end="")
'''
ACTIONS = ("plain", "large", "large", "hidden", "table", "move", "delete", "edit", "append")


class ScriptStep(NamedTuple):
    """An expression of a script, and Python's for the same. `path` is an input, and `out` the start of its outputs."""

    script: str
    python: str


SCRIPT_STEPS = (
    ScriptStep(
        'Files.WriteText(OUT + ".old", Text.Upper(Files.ReadText(path, "utf-8, windows-1252")))',
        "write(out + '.old', decode(read(path)).upper().encode())",
    ),
    ScriptStep(
        'Files.WriteText(OUT + ".txt", Text.Lower(Files.ReadText("SETTINGS", "utf-8, windows-1252")), "windows-1252")',
        "write(out + '.txt', decode(read('SETTINGS')).lower().encode('cp1252'))",
    ),
    ScriptStep(
        'Files.WriteText(OUT + ".sum", Text.Upper(Files.Hash("groß/b.bin") + Files.Hash("table.dbf")))',
        "write(out + '.sum', (digest('groß/b.bin') + digest('table.dbf')).upper().encode())",
    ),
    ScriptStep(
        'Program.Run("python tool.py large {1} {2}", [path, OUT]).stdout',
        "run('large', path, out)",
    ),
)


class Case(NamedTuple):
    """A job.

    Attributes:
        kind: one of `KINDS`.
        source: for calls and maps, a module with `work` and `ITEMS`; for `each`, an action of `TOOL`.
        step: for scripts.
        inputs: for `each` and scripts.
    """

    kind: str
    source: str
    step: ScriptStep
    inputs: list[str]


def build(seed: int, folder: Path, kind: str = "", pause_s: float = 0.0) -> Case:
    """Create the folder of a case anew, and return its job."""
    chance = random.Random(seed)
    kind = kind or KINDS[seed % len(KINDS)]
    shutil.rmtree(folder, ignore_errors=True)
    for name in ("data/Sub dir", "Bilder/Früher", "groß", "out"):
        (folder / name).mkdir(parents=True)
    stems = chance.sample(STEMS, chance.randint(4, 6))
    inputs = [f"data/{stem}{chance.choice(ENDINGS)}" for stem in stems]
    for path in (*inputs, "data/Sub dir/deep.CSV", "data/Sub dir/Deeper.csv", "settings.ini", ".hidden"):
        (folder / path).write_text("".join(f"{line}\n" for line in chance.choices(LINES, k=3)))
    for stem in stems:
        for ending in (".old", ".stale", ".log", ".pic", ".bak", ".first", ".second"):
            (folder / "out" / (stem + ending)).write_bytes(chance.randbytes(20) + b"\r\n")
    for stem in STEMS:
        place = chance.choice(("Bilder", "Bilder/Früher"))
        (folder / place / (stem + chance.choice((".jpg", ".JPG")))).write_bytes(chance.randbytes(50))
    for name in ("a.bin", "b.bin"):
        (folder / "groß" / name).write_bytes(chance.randbytes(chance.randint(1_100_000, 2_500_000)))
    (folder / "table.dbf").write_bytes(chance.randbytes(30) + b"\r\n\n\x1a")
    (folder / "tool.py").write_text(TOOL, encoding="utf-8")
    if not IS_WINDOWS and chance.random() < 0.1:  # no disk of Windows can hold these
        (folder / "Bilder" / chance.choice(("ALPHA.jpg", "12:30.jpg"))).write_bytes(b"odd")
        (folder / "Bilder" / "alpha.jpg").write_bytes(b"even")
    source = chance.choice(ACTIONS) if kind == "each" else _write_function(chance, pause_s)
    settings = chance.choice(("SETTINGS.INI", ".\\\\Settings.ini")) if IS_WINDOWS else "settings.ini"
    step = ScriptStep(*(text.replace("SETTINGS", settings) for text in chance.choice(SCRIPT_STEPS)))
    return Case(kind, source, step, sorted(inputs))


def _write_function(chance: random.Random, pause_s: float) -> str:
    steps = chance.sample(STEPS + (WINDOWS_STEPS if IS_WINDOWS else LINUX_STEPS), 4)
    out = chance.choice(("os.path.join('out', name)", "'out/' + name", "str(Path('out', name))"))
    lines = ("name = os.path.splitext(os.path.basename(path))[0]", f"out = {out}", f"time.sleep({pause_s})", *steps)
    body = "".join(f"    {line}\n" for line in (*lines, "yield name"))
    work = "def work(path):\n    return list(steps(path))\n"
    return f"{IMPORTS}\ndef steps(path):\n{body}\n{work}\nITEMS = {chance.choice(ITEMS)}\n"


def describe(folder: Path) -> dict[str, object]:
    """The contents of all that is in a folder, by path; digests for large files."""
    found = {}
    for path in folder.rglob("*"):
        if KEPT in path.parts:
            continue
        data = path.read_bytes() if path.is_file() else b"a folder"
        found[path.relative_to(folder).as_posix()] = data if len(data) < 200 else hashlib.sha1(data).hexdigest()
    return found
