"""Python functions use the caller's folder on a host that has no access to it."""

import textwrap

import pytest

from tests.accounts import with_copies, with_view_and_copies
from tests.programs.hosts import Shell

pytestmark = pytest.mark.long

START = """
import ctypes, glob, logging, os, shutil, sqlite3, subprocess, sys, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
import meshwit, numpy
"""
FILES = "mkdir -p in/deep out d{0..3}; for n in {0..3}; do seq $n 9 | tee in/$n.txt > d$n/x; done; seq 300000 > big.csv"
ANYWHERE = {
    "copy": "Path(f'out/{n}').write_text(open(f'in/{n}.txt').read() + str(os.path.getsize('big.csv')))",
    "ask": "return os.path.exists('x'), Path('in/deep').is_dir(), sorted(os.listdir('in')), Path('in').resolve().name",
    "search": "return sorted(glob.glob('*/*.txt')), sorted(map(str, Path().glob('*/x'))), len(list(os.walk('.')))",
    "move": "os.makedirs(f'new/{n}', exist_ok=True); os.rename(f'in/{n}.txt', f'new/{n}/t'); shutil.rmtree(f'd{n}')",
    "append": "with open('big.csv', 'a') as file: file.write('line\\n')",
    "thread": "with ThreadPoolExecutor() as pool: return pool.submit(Path(f'in/{n}.txt').read_text).result()",
    "numpy": "numpy.save(f'out/{n}', numpy.loadtxt(f'in/{n}.txt'))",
    "polars": "import polars; polars.read_csv('in/*.txt', has_header=False).head(n).write_parquet(f'out/{n}.parquet')",
    "duckdb": "import duckdb; return duckdb.sql(\"select count(*) from 'big.csv'\").fetchall()",
    "c library": "return ctypes.CDLL(None).access(b'in/1.txt', 0)",
    "program": "subprocess.run(['sort', '-r', f'in/{n}.txt', '-o', f'out/{n}']); return open(f'out/{n}').read()",
    "find": "return subprocess.getoutput('find -type f | grep csv')",
    "shell": "return os.system(f'tail -n {n} big.csv > out/{n}'), subprocess.getoutput('ls in')",
}
AT_HOME = {
    "a database": "with sqlite3.connect('db', timeout=60) as db: db.execute(f'create table t{n} (x)')",
    "updated in place": "numpy.memmap('big.csv', mode='r+')[n] = 65",
    "keeps it open": "logging.getLogger('x').addHandler(logging.FileHandler('log'))",
    "not sent": "os.system('cat $(echo BIG.CSV | tr A-Z a-z) > /dev/null')",
}


def run(shell, body, main):
    (shell.folder / "p.py").write_text(f"{START}\ndef f(n):\n{textwrap.indent(body, '    ')}\n{textwrap.dedent(main)}")
    return shell(f"{FILES}; python p.py && rm p.py")


@pytest.mark.parametrize("case", ANYWHERE)
@with_view_and_copies
@pytest.mark.main_path(case="move")
def test_results_and_files_match_plain_loop(elsewhere, tmp_path, case):
    if case in ("polars", "duckdb"):
        pytest.importorskip(case)
    expected = run(plain := Shell(tmp_path / "plain"), ANYWHERE[case], "print(list(map(f, range(4))))")
    done = run(elsewhere, ANYWHERE[case], "print(list(meshwit.Executor(requires='not home').map(f, range(4))))")
    assert (done.stdout, elsewhere.files()) == (expected.stdout, plain.files())


@pytest.mark.parametrize("reason", AT_HOME)
@with_copies
def test_calls_that_need_more_run_at_home(elsewhere, reason):
    body = f"time.sleep(0.3)\n{AT_HOME[reason]}\nreturn os.environ['MESHWIT_TEST_DEVICE']"
    main = (
        "print(meshwit.Executor(requires='not home').submit(f, 0).exception()); print(*set(meshwit.map(f, range(8))))"
    )
    lines = run(elsewhere, body, main).stdout.splitlines()
    assert reason in lines[0] and lines[-1] == "d0"


@with_view_and_copies
def test_each_call_sees_the_current_files(elsewhere):
    main = """
        pool = meshwit.Executor(requires='not home', max_workers=1)
        for change in "echo a > out/f", "echo bb > out/f", "rm out/f":
            os.system(change)
            print(pool.submit(f, 0).result())"""
    done = run(elsewhere, "return [each.read_text().strip() for each in Path('out').iterdir()]", main)
    assert done.stdout == "['a']\n['bb']\n[]\n"


@with_view_and_copies
def test_many_short_calls_append_once_each_also_if_they_raise(elsewhere):
    body = "time.sleep(0.005)\nwith open('log', 'a') as f: print(n, os.environ['MESHWIT_TEST_DEVICE'], file=f)"
    body += "\nassert n % 700"
    main = """
        with meshwit.Executor() as pool:
            pool.options(requires='not home').submit(f, 1).result()
            list(pool.map(f, range(2, 700)))
            print(sum(bool(each.exception()) for each in [pool.submit(f, n) for n in range(700, 1500)]))"""
    assert run(elsewhere, body, main).stdout == "2\n"
    elsewhere("cut -d ' ' -f 1 log | sort -n | diff - <(seq 1499) && test $(grep -c d1 log) -gt 1")


@with_view_and_copies
def test_a_rewritten_file_that_grew_is_not_appended_to(elsewhere):
    body = "Path('in/3.txt').write_text(''.join(f'{i}\\n' for i in range(3, 12))); time.sleep(1)"
    main = """
        with meshwit.Executor(requires='not home') as pool:
            [pool.submit(f, n) for n in range(2)]"""
    run(elsewhere, body, main)
    elsewhere("seq 3 11 | diff - in/3.txt")
