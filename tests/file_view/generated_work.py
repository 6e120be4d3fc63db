"""Generates runs that depend on each other, and Python calls, for the folders of `generated_jobs`."""

import contextlib
import fcntl
import glob
import hashlib
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

INSERT = (
    "import sqlite3, sys; db = sqlite3.connect('state.db'); db.execute('pragma journal_mode = %s'); "
    "db.execute('create table if not exists t (n)'); print(db.execute('select count(*) from t').fetchone()); "
    "db.execute('insert into t values (?)', sys.argv[1:]); db.commit(); db.close()"
)
HEADER = "import sys; f = open('table.csv', 'a'); f.tell() or f.write('head\\n'); f.write(sys.argv[1] + '\\n')"
NUMBER = "import os, sys; open('../results/%d-%s' % (len(os.listdir('../results')), sys.argv[1]), 'w')"
PAUSE = "sleep 0.05"
DEPENDENT = (
    f"n=$(cat counter 2>/dev/null || echo 0); {PAUSE}; echo $((n + 1)) > counter; echo $n",
    f"n=$(cat ../counter 2>/dev/null || echo 0); {PAUSE}; echo $((n + 1)) > ../c{{#}} && mv ../c{{#}} ../counter",
    f"flock lockfile sh -c 'cat total 2>/dev/null > t{{#}}; {PAUSE}; echo {{#}} >> t{{#}}; cat t{{#}} > total'",
    "until mkdir lock.d; do sleep 0.1; done; cat .state/order 2>/dev/null; echo {#} >> .state/order; rmdir lock.d",
    f"[ -s rows.csv ] || echo head >> rows.csv; {PAUSE}; echo {{#}} >> rows.csv",
    f"[ -e done ] || {{ {PAUSE}; echo first; touch done; }}",
    f"n=1; until mkdir run$n 2>/dev/null; do n=$((n + 1)); done; {PAUSE}; echo {{#}} > run$n/by{{#}}",
    f"n=$(ls out | wc -l); {PAUSE}; echo $n > out/count{{#}}",
    f'{sys.executable} -S -c "{NUMBER}" {{#}}',
    f"set -- extra/*.bin; {PAUSE}; [ $# -gt 1 ] && rm extra/{{#}}.bin || echo last",
    f"(set -C; echo {{#}} > winner) 2>/dev/null && echo won; {PAUSE}",
    f"sed -i 's/$/{{#}}/' .env; {PAUSE}",
    f"mv ref/one.txt taken{{#}} 2>/dev/null && echo took; {PAUSE}",
    f"wc -c < .config/x/y; {PAUSE}; echo {{#}} >> .config/x/y",
    f"stat -c %s ../parent.conf; {PAUSE}; echo more >> ../parent.conf",
    f'{sys.executable} -S -c "{INSERT % "delete"}" {{#}}',
    f'{sys.executable} -S -c "{INSERT % "wal"}" {{#}}',
    f'{sys.executable} -S -c "{HEADER}" {{#}}',
)


def compose_dependent(seed: int) -> str:
    chance = random.Random(seed)
    return "; ".join([": {#}", *chance.sample(DEPENDENT, chance.randint(1, 3)), "true"])


def _digest(path):
    return hashlib.sha1(Path(path).read_bytes()).hexdigest()


def _append(path, text):
    with open(path, "a") as file:
        file.write(text)


def _count_under_lock(number, name):
    with open("lockfile", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        count = int(Path("counter").read_text()) if os.path.exists("counter") else 0
        time.sleep(0.02)
        Path("counter").write_text(str(count + 1))


def _insert(number, name):
    with contextlib.closing(sqlite3.connect("state.db", timeout=60)) as database, database:
        database.execute("create table if not exists t (n)")
        database.execute("insert into t values (?)", [number])


def _patch(number, name):
    with open(f"extra/{number}.bin", "r+b") as file:
        file.seek(10)
        file.write(b"patched")


def _save_atomically(number, name):
    Path(f"../results/{number}.part").write_text(_digest(name))
    os.replace(f"../results/{number}.part", f"../results/{number}")


def _fill_folder(number, name):
    os.makedirs("new/shared", exist_ok=True)
    shutil.copy2(name, f"new/shared/{number}")


CALL_STEPS = {
    "read input": lambda number, name: _digest(os.path.abspath(name)),
    "read parents": lambda number, name: [_digest(path) for path in ("../.settings", "../../lib/code", "alias")],
    "read absolute": lambda number, name: _digest(Path.cwd().parents[2] / "absolute" / "data"),
    "test": lambda number, name: os.path.exists(f"optional/{number}.raw"),
    "list": lambda number, name: (sorted(os.listdir("ref")), sorted(glob.glob(f"tree{number}/**", recursive=True))),
    "resolve": lambda number, name: (os.path.realpath("data"), os.stat(name).st_mtime_ns),
    "run": lambda number, name: subprocess.check_output(["sh", "-c", 'mytool < "$0" | cksum', name], text=True),
    "append": lambda number, name: _append("log", f"call {number}\n"),
    "write hidden": lambda number, name: Path(f".state/{number}.bin").write_text(name),
    "patch": _patch,
    "save": _save_atomically,
    "fill": _fill_folder,
    "count": _count_under_lock,
    "insert": _insert,
}
CALL_ENDINGS = {
    "keep": lambda number, name: None,
    "delete": lambda number, name: os.remove(name),
    "archive": lambda number, name: shutil.move(name, Path.cwd().parents[2] / "absolute" / "archive" / str(number)),
    "move tree": lambda number, name: os.rename(f"tree{number}", f"out/tree{number}"),
    "delete tree": lambda number, name: shutil.rmtree(f"tree{number}"),
}


def compose_call(seed: int) -> list[str]:
    chance = random.Random(seed)
    return [*chance.sample(sorted(CALL_STEPS), chance.randint(1, 4)), chance.choice(sorted(CALL_ENDINGS))]


def perform(steps: list[str], number: int, name: str, pause_s: float = 0.0) -> tuple[str, str]:
    """The results of a call, and where it ran."""
    time.sleep(pause_s)
    results = [(CALL_STEPS | CALL_ENDINGS)[step](number, name) for step in steps]
    return repr(results), "view" if os.path.exists("/.meshwit-worker") else "home"
