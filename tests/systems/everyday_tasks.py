"""Everyday tasks, as people type them. Run with the name of one, this compares meshwit with a plain loop.

It runs on the caller's device, below the home folder, and prints a report as JSON.
"""

import json
import os
import shutil
import sqlite3
import subprocess
import sys
import wave
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

ITEMS = 12
ITEM_S = 2.5
TOP = Path.home() / "everyday"
PROJECT, DOWNLOADS = TOP / "project", TOP / "My Downloads"
PAUSE = "import os, time\ntime.sleep(float(os.environ['ITEM_S']))\n"
SCRIPTS = {
    "project/count.py": "import sys\nprint(sys.argv[1].replace('\\\\', '/'), len(open(sys.argv[1]).read()))",
    "project/upper.py": "import sys\nopen(sys.argv[2], 'wb').write(open(sys.argv[1], 'rb').read().upper())",
    "project/total.py": "import sys, pandas\nprint(pandas.read_csv(sys.argv[1]).price.sum())",
    "project/scale.py": (
        "import json, sys\nfrom pathlib import Path\n"
        "settings = json.loads((Path(__file__).resolve().parent / 'settings.json').read_text())\n"
        "print(settings['factor'] * len(open(sys.argv[1]).read()))"
    ),
    "tools/report.py": "import sys, formats\nprint(formats.describe(open(sys.argv[1]).read()))",
}
PROGRAM = """
import glob, json, os, shutil, sqlite3, sys, time, zlib
from pathlib import Path

{function}

def locate():
    return zlib.crc32(sys.executable.encode())

def call(item):
    time.sleep(float(os.environ["ITEM_S"]))
    return work(item), locate()

if __name__ == "__main__":
    items = {items}
    if sys.argv[1] == "loop":
        results = list(map(call, items))
    else:
        import meshwit
{mapping}
    print(json.dumps([[repr(value) for value, _ in results], sum(place != locate() for _, place in results)]))
"""
EXECUTOR = "        with meshwit.Executor() as executor:\n            results = list(executor.map(call, items))"
POOL = "        with meshwit.Pool() as pool:\n            results = pool.map(call, items, chunksize=1)"


class Command(NamedTuple):
    """`meshwit each WORDS ::: INPUTS`, where `inputs` is a pattern."""

    words: list[str]
    inputs: str


class Map(NamedTuple):
    """A Python program that calls `work` for each of the `items`."""

    function: str
    items: str
    mapping: str = EXECUTOR


NAMES = "sorted(os.listdir('data'))"
DOWNLOADED = f"sorted(glob.glob({str(DOWNLOADS / '*.csv')!r}))"
TO_WAVE = ["ffmpeg", "-v", "error", "-re", "-i", "{}", "-f", "s16be"]
TASKS = {
    "relative inputs": Command(["python", "count.py", "{}"], "data/*.csv"),
    "dragged from the folder": Command(["python", "count.py", "{}"], str(PROJECT / "data/*.csv")),
    "dragged from elsewhere": Command(["python", "upper.py", "{}", "{/.}.txt"], str(DOWNLOADS / "*.csv")),
    "output beside the folder": Command(["python", "upper.py", "{}", "../out/{/}"], "data/*.csv"),
    "script with pandas": Command(["python", "total.py", "{}"], "data/*.csv"),
    "settings beside the script": Command(["python", "scale.py", "{}"], "data/*.csv"),
    "script from elsewhere": Command(["python", str(TOP / "tools/report.py"), "{}"], "data/*.csv"),
    "ffmpeg between two folders": Command([*TO_WAVE, os.path.join(TOP, "out", "{/.}.pcm")], str(DOWNLOADS / "*.wav")),
    "data beside the program": Map("def work(name): return (Path(__file__).parent / 'data' / name).read_text()", NAMES),
    "resolved paths": Map(
        "def work(path): return path.with_suffix('.bak').write_bytes(path.read_bytes())",
        "[path.resolve() for path in sorted(Path('data').glob('*.csv'))]",
    ),
    "home folder": Map("def work(name): return (Path.home() / 'everyday/My Downloads' / name).read_text()", NAMES),
    "database": Map(
        "from contextlib import closing\ndef work(n):\n"
        "    with closing(sqlite3.connect('file:shop.db?mode=ro', uri=True)) as database:\n"
        "        return database.execute('select ? * sum(a) from t', [n]).fetchall()",
        f"range({ITEMS})",
    ),
    "copies beside the folder": Map("def work(path): return shutil.copy(path, '../out')", DOWNLOADED, POOL),
    "pandas with absolute paths": Map(
        "import pandas\ndef work(path): return path, int(pandas.read_csv(path).price.sum())", DOWNLOADED
    ),
    "arrays beside the folder": Map(
        "import numpy\ndef work(n): numpy.save(os.path.join(os.pardir, 'out', f'{n}.npy'), numpy.arange(n) * 0.5)",
        f"range({ITEMS})",
        POOL,
    ),
}


def build() -> None:
    """Make the files anew."""
    shutil.rmtree(TOP, ignore_errors=True)
    for folder in (PROJECT / "data", DOWNLOADS, TOP / "out", TOP / "tools"):
        folder.mkdir(parents=True)
    for name, code in SCRIPTS.items():
        (TOP / name).write_text(PAUSE + code)
    (TOP / "tools/formats.py").write_text("def describe(text): return text.count('\\n'), text[-9:]")
    (PROJECT / "settings.json").write_text('{"factor": 3}')
    with closing(sqlite3.connect(PROJECT / "shop.db")) as database:
        database.executescript("create table t(a); insert into t values (4), (7)")
    for number in range(ITEMS):
        for offset, folder in enumerate((PROJECT / "data", DOWNLOADS)):
            rows = "".join(f"item {row},{row * number + offset}\n" for row in range(number + 2))
            (folder / f"s{number:02}.csv").write_text("name,price\n" + rows)
        with wave.open(str(DOWNLOADS / f"take {number:02}.wav"), "wb") as sound:
            sound.setparams((1, 2, 8000, 0, "NONE", ""))
            sound.writeframes(bytes([number, 1]) * int(8000 * ITEM_S))


def read_files() -> dict[str, bytes]:
    files = (path for path in TOP.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {path.relative_to(TOP).as_posix(): path.read_bytes() for path in files}


def run(arguments: list[str], item_s: float) -> list[str]:
    """Return the lines that a program prints."""
    path = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]
    arguments = [shutil.which(arguments[0], path=path), *arguments[1:]]
    variables = os.environ | {"ITEM_S": str(item_s), "PATH": path}
    variables.pop("PYTHONSAFEPATH", None)
    return subprocess.check_output(
        arguments, cwd=PROJECT, env=variables, stdin=subprocess.DEVNULL, text=True
    ).splitlines()


def run_command(task: Command, item_s: float | None) -> tuple[list[str], int]:
    """Return the output and the number of runs on the worker. Without `item_s`, it is a plain loop."""
    folder, pattern = os.path.split(task.inputs)
    inputs = [os.path.join(os.path.normpath(folder), file.name) for file in sorted((PROJECT / folder).glob(pattern))]
    if item_s is None:
        lines = []
        for value in inputs:
            fields = {"{}": value, "{/}": Path(value).name, "{/.}": Path(value).stem}
            words = [word for word in task.words if word != "-re"]
            for field, text in fields.items():
                words = [word.replace(field, text) for word in words]
            lines += run(words, 0)
        return lines, 0
    log = TOP.with_name("joblog.tsv")
    lines = run(["python", "-m", "meshwit", "each", "-k", "--joblog", str(log), *task.words, ":::", *inputs], item_s)
    return lines, sum(line.split("\t")[1] == "worker" for line in log.read_text().splitlines())


def run_map(task: Map, item_s: float | None) -> tuple[list[str], int]:
    """See `run_command`."""
    (PROJECT / "main.py").write_text(PROGRAM.format(**task._asdict()))
    values, elsewhere = json.loads(run(["python", "main.py", "mesh" if item_s else "loop"], item_s or 0)[-1])
    return values, elsewhere


def compare(task: Command | Map) -> dict[str, object]:
    """Run a task as a loop, briefly with meshwit to warm the worker up, and then at its full length."""
    results = []
    for item_s in (None, ITEM_S / 5, ITEM_S):
        build()
        lines, elsewhere = run_command(task, item_s) if isinstance(task, Command) else run_map(task, item_s)
        results.append((lines, read_files()))
    (expected_lines, expected_files), *others = results
    faults = [f"printed {lines} instead of {expected_lines}" for lines, _ in others if lines != expected_lines]
    for _, files in others:
        faults += [f"{name} differs" for name in files | expected_files if files.get(name) != expected_files.get(name)]
    return {"faults": faults, "share": elsewhere / ITEMS}


if __name__ == "__main__":
    print(json.dumps(compare(TASKS[sys.argv[1]])))
