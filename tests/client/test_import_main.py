"""With `import_main`, a program computes what it does with a pool under `spawn`."""

import pytest

from tests.client.test_main_assignments import Folder

pytestmark = pytest.mark.processes

PROGRAM = """
import csv, dataclasses, functools, multiprocessing, pickle, sqlite3, mpmath, model
csv.field_size_limit(10**8)
mpmath.mp.dps = 50
session = sqlite3.connect(":memory:", check_same_thread=False)
offset = None

@dataclasses.dataclass
class Row:
    size: int

    def scaled(self, factor):
        return session.execute("select ? * ?", [self.size, factor]).fetchone()

class Refused(Exception):
    pass

def prepare(value):
    global offset
    offset = value

def parse(size):
    return Row(len(next(csv.reader(["x" * size]))[0]) + offset)

@functools.cache
def query(number):
    return session.execute("select ?", [number]).fetchone()[0]

def check(row):
    if isinstance(row, Row) and isinstance(pickle.loads(b"c__main__\\nRow\\n."), type):
        raise Refused(row)

if __name__ == "__main__":
    spawn = multiprocessing.get_context("spawn").Pool
    make_pool = spawn if "spawn" in sys.argv else functools.partial(meshwit.Pool, import_main=True, **OPTIONS)
    with make_pool(2, prepare, [7]) as pool:
        print(pool.map(parse, [200_000]) == [Row(200_007)], pool.map(model.gap, [1, 2]))
        print(sum(pool.map(query, range(3000))), pool.map(Row(2).scaled, [3]))
        try:
            pool.map(check, [Row(1)])
        except Refused as error:
            print(error.args)
    session.close()
"""
EXPECTED = "True [5e-11, 1e-10]\n4498500 [(6,)]\n(Row(size=1),)\n"


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path)


@pytest.mark.parametrize("pool", ["meshwit", "spawn"])
def test_matches_spawn(folder, pool):
    done = folder.run("OPTIONS = {}" + PROGRAM, pool)
    assert (done.stdout, done.stderr) == (EXPECTED, "")


def test_what_the_guard_defines_or_assigns_is_sent(folder):
    source = """
        import mpmath, model, sqlite3, threading
        from shop import core
        session, factor, offset = sqlite3.connect(":memory:", check_same_thread=False), 1, 0
        mpmath.mp.dps, model.ROOT_OF_TWO, core.lock = 20, 1, threading.Lock()

        def prepare():
            global offset
            offset = 100

        if __name__ == "__main__":
            factor, mpmath.mp.dps, model.ROOT_OF_TWO = 3, 40, 2
            def query(number):
                return session.execute("select ?", [number * factor + offset]).fetchone()[0]
            with meshwit.Executor(initializer=prepare, import_main=True) as executor:
                print(list(executor.map(query, [1, 2])), sum(executor.map(lambda n: query(n), range(3000))))
                print(executor.submit(lambda: (mpmath.mp.dps, model.ROOT_OF_TWO, core.lock.locked())).result())
            session.close()
    """
    done = folder.run(source)
    assert (done.stdout, done.stderr) == ("[103, 106] 13795500\n(40, 2, False)\n", "")


def test_a_module_keeps_its_relative_imports(folder):
    (package := folder.path / "program" / "study").mkdir()
    (package / "limits.py").write_text("SIZE = 10**8")
    source = """
        import csv
        from .limits import SIZE
        csv.field_size_limit(SIZE)
        if __name__ == "__main__":
            for options in ({"import_main": True}, {}):
                with meshwit.Pool(**options) as pool:
                    print(pool.apply(csv.field_size_limit))
    """
    (package / "run.py").write_text(folder.compose(source))
    done = folder.python("-m", "study.run")
    assert (done.stdout, done.stderr) == ("100000000\n131072\n", "")


def test_a_file_without_a_guard_is_refused_before_it_runs_again(folder):
    source = """
        try:
            meshwit.Pool(import_main=True)
        except ValueError as error:
            print(error)
    """
    assert 'if __name__ == "__main__":' in folder.run(source).stdout


@pytest.mark.parametrize(
    ("statement", "message"),
    [("run(abs)", 'if __name__ == "__main__":'), ("sys.exit(3)", "SystemExit: 3"), ("1 / 0", "ZeroDivisionError")],
)
def test_a_failed_import_breaks_the_executor(folder, statement, message):
    source = f"""
        import concurrent.futures
        if __name__ != "__main__":
            {statement}
        with meshwit.Executor(import_main=True) as executor:
            error = executor.submit(abs, 1).exception()
        print(isinstance(error, concurrent.futures.BrokenExecutor), error)
    """
    printed = folder.run(source).stdout
    assert printed.startswith("True") and message in printed


def test_a_session_without_a_file_is_refused(folder):
    done = folder.python(
        "-c", "import meshwit; _ih = ['']\ntry: meshwit.Pool(import_main=True)\nexcept ValueError as e: print(e)"
    )
    assert "`initializer`" in done.stdout


def test_the_error_for_an_unpicklable_global_names_both_remedies(folder):
    pytest.importorskip("joblib")
    source = """
        import functools, joblib, sqlite3, threading
        a_lock, session = threading.Lock(), sqlite3.connect(":memory:")
        def query(numbers):
            with a_lock:
                return [session.execute("select ?", [number]) for number in numbers]
        class Search:
            def run(self, number):
                return query(number)
        def explain(call, *arguments):
            try:
                call(*arguments)
            except TypeError as error:
                print(*error.__notes__)
        meshwit.register_joblib()
        with meshwit.Pool() as pool, joblib.parallel_config("meshwit"):
            for function in (query, functools.partial(query), Search().run):
                explain(pool.map, function, range(4), 2)
            explain(joblib.Parallel(2), [joblib.delayed(query)(1)])
    """
    lines = folder.run(source).stdout.splitlines()
    assert len(lines) == 4
    for line in lines:
        assert "`session` of `query`" in line and "`initializer`" in line and "`import_main=True`" in line
