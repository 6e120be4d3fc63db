"""Named maps on devices without a shared disk."""

import json
import os
import pickle
import subprocess
import sysconfig
import textwrap

import pytest

from tests.mesh.devices import wait_for, wait_until_all_know
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.processes

HEAD = "import dataclasses, functools, json, os, sys, time, uuid, meshwit\n"


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts(2) as found:
        yield found


@pytest.fixture
def shell(hosts, request):
    return Shell(hosts[0] / request.node.name, hosts[1][0])


def run(shell, source, before="", code=0):
    (shell.folder / "main.py").write_text(HEAD + textwrap.dedent(source))
    return json.loads(shell(f"{before} timeout 120 python main.py", code).stdout or "null")


def elsewhere(hosts):
    return Shell(hosts[1][1].user_home, hosts[1][1])


def test_a_repeated_map_reuses_only_what_is_unchanged(shell, hosts):
    source = """
        @dataclasses.dataclass
        class Fit:
            value: int
            call: str
        WORDS = {"a", "b", "c", "d"}
        @functools.cache
        def offset():
            return int(open("offset").read())
        def fit(n):
            return Fit(n * len(WORDS) + offset(), uuid.uuid4().hex)
        fits = list(meshwit.map(fit, ITEMS, name="fit"))
        assert all(type(one) is Fit for one in fits)
        print(json.dumps(list(zip(*map(dataclasses.astuple, fits)))))
    """
    (shell.folder / "offset").write_text("1")
    values, calls = run(shell, source.replace("ITEMS", "range(6)"))
    assert values == [4 * n + 1 for n in range(6)]
    values, later = run(shell, "\n" + source.replace("ITEMS", "[9, 2, 2, 0]"))
    assert values == [37, 9, 9, 1]
    assert [calls.index(call) if call in calls else None for call in later] == [None, 2, None, 0]
    (shell.folder / "offset").write_text("2")
    assert run(shell, source.replace("ITEMS", "[9, 2, 2, 0]"))[0] == [38, 10, 10, 2]
    assert run(elsewhere(hosts), "print([fit.value for fit in meshwit.fetch('fit')])") == [38, 10, 10, 2]


@pytest.mark.long
@pytest.mark.parametrize("place", ["home", "not home"])
def test_each_kind_of_change_is_noticed(shell, place):
    source = f"""
        import helper
        def describe(n):
            import later
            open(f"out/{{n}}", "w").write("x")
            found = [helper.A, later.B, os.environ["RATE"], len(os.listdir("data")), os.path.exists("flag")]
            return found, uuid.uuid4().hex
        print(json.dumps(list(meshwit.map(describe, range(2), name={place!r}, requires={place!r}))[1]))
    """
    first = run(shell, source, "mkdir data out; echo A=1 >helper.py; echo B=1 >later.py; RATE=1")
    assert first[0] == [1, 1, "1", 0, False]
    assert run(shell, source, "echo >unrelated.py; OTHER=1 RATE=1") == first
    assert run(shell, source, "echo A=22 >helper.py; RATE=1")[0] == [22, 1, "1", 0, False]
    assert run(shell, source, "echo B=22 >later.py; RATE=1")[0] == [22, 22, "1", 0, False]
    assert run(shell, source, "RATE=2")[0] == [22, 22, "2", 0, False]
    assert run(shell, source, "touch data/a; RATE=2")[0] == [22, 22, "2", 1, False]
    assert run(shell, source, "touch flag; RATE=2")[0] == [22, 22, "2", 1, True]
    run(shell, source, "rm out/1; RATE=2")
    assert (shell.folder / "out/1").read_text() == "x"


@pytest.mark.long
def test_variables_of_tools_and_appended_files_count(shell):
    source = """
        def name_model(n):
            with open("used", "a") as file:
                file.write("x")
            return os.environ["HF_MODEL"]
        print(json.dumps(list(meshwit.map(name_model, [1], name="model"))))
    """
    assert run(shell, source, "HF_MODEL=a") == ["a"] and run(shell, source, "HF_MODEL=b") == ["b"]
    assert run(shell, source, "rm used; HF_MODEL=b") == ["b"] and (shell.folder / "used").read_text() == "x"


@pytest.mark.long
@pytest.mark.parametrize("place", ["home", "not home"])
def test_common_libraries_allow_reuse(shell, place):
    pytest.importorskip("pandas")
    source = f"""
        import numpy, pandas, scipy.stats
        def score(n):
            return float(scipy.stats.sem(pandas.read_csv("table.csv").x * numpy.pi)), uuid.uuid4().hex
        print(json.dumps(next(meshwit.map(score, [1], name="score {place}", requires={place!r}))))
    """
    first = run(shell, source, "(echo x; seq 3) > table.csv;")
    assert run(shell, source) == first
    assert run(shell, source, "echo 9 >> table.csv;")[0] > first[0]


@pytest.mark.long
@pytest.mark.parametrize(
    "expression",
    [
        'ctypes.CDLL("./reader.so").first_byte()',
        'numpy.ctypeslib.load_library("reader", ".").first_byte()',
        '__import__("reader").BYTE',
    ],
    ids=["ctypes", "numpy", "extension"],
)
def test_results_of_opaque_native_code_are_not_reused(shell, expression):
    (shell.folder / "reader.c").write_text("""
        #include <Python.h>
        int first_byte(void) { return fgetc(fopen("setting", "r")); }
        static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "reader"};
        PyMODINIT_FUNC PyInit_reader(void) {
            PyObject *module = PyModule_Create(&definition);
            PyModule_AddIntConstant(module, "BYTE", first_byte());
            return module;
        }
    """)
    shell(f"cc -shared -fPIC -I{sysconfig.get_path('include')} reader.c -o reader.so")
    source = f"""
        import ctypes, numpy
        print(next(meshwit.map(lambda n: {expression}, [1], name="native", requires="home")))
    """
    assert [run(shell, source, f"echo {letter} > setting;") for letter in "ab"] == list(b"ab")


@pytest.mark.long
def test_a_change_that_keeps_size_and_time_is_noticed(shell):
    source = """
        def read(n):
            return open("large").read(1), uuid.uuid4().hex
        print(json.dumps(next(meshwit.map(read, [1], name="hidden", requires="home"))))
    """
    write = "echo $LETTER > large; truncate -s 20M large; touch -d 2020-01-01 large;"
    first = run(shell, source, f"LETTER=a; {write}")
    assert first[0] == "a" and run(shell, source) == first
    assert run(shell, source, f"LETTER=b; {write}")[0] == "b"


@pytest.mark.long
def test_answers_of_a_server_are_not_reused(shell):
    source = """
        import socket, threading
        server = socket.create_server(("127.0.0.1", 8123))
        threading.Thread(target=lambda: server.accept()[0].send(open("answer", "rb").read()), daemon=True).start()
        def ask(port):
            return int(socket.create_connection(("127.0.0.1", port)).recv(9))
        print(next(meshwit.map(ask, [8123], name="server", requires="home")))
    """
    assert [run(shell, source, f"echo {number} > answer;") for number in (1, 2)] == [1, 2]


@pytest.mark.long
@pytest.mark.main_path
def test_after_a_crash_each_call_has_run_once(shell):
    source = """
        def square(n):
            time.sleep(0.5)
            with open("calls", "a") as log:
                print(n, file=log)
            return n * n
        results = meshwit.map(square, range(20), name="crash")
        if "CRASH" in os.environ:
            next(results), os._exit(9)
        print(list(results))
    """
    run(shell, source, "CRASH=1", code=9)
    assert run(shell, source) == [n * n for n in range(20)]
    assert sorted(map(int, (shell.folder / "calls").read_text().split())) == list(range(20))


@pytest.mark.long
def test_failures_and_commands(shell):
    source = """
        def check(n):
            return {0: "a", 1: "b"}[n if os.path.exists("broken") else 0] + uuid.uuid4().hex
        job = meshwit.map(check, range(3), name="check", detach=True)
        try:
            job.result()
        except KeyError as error:
            print(json.dumps([job.id, error.args]))
    """
    job, arguments = run(shell, source, "touch broken;")
    assert arguments == [2]
    before = json.loads(shell("meshwit result check --json", 1).stdout)["values"]
    shell("rm broken; meshwit resume check && meshwit resume check --items 0 && meshwit result check --out copy")
    after = pickle.loads((shell.folder / f"copy/map-{job}.pickle").read_bytes())
    assert [value[0] for value in after] == ["a", "b", "a"]
    assert [old == new for old, new in zip(before, after, strict=True)] == [False, True, False]


@pytest.mark.long
def test_job_options_connect_each_and_maps(shell):
    source = """
        runs = meshwit.each("echo {} | tee {}.txt", ["a", "b"], detach=True)
        texts = meshwit.map(lambda name: open(name + ".txt").read(), "ab", after=runs)
        assert list(meshwit.map(abs, [-1], title="plain", priority=2, cores=1)) == [1]
        assert ("plain", 2) in [(job.title, job.priority) for job in meshwit.jobs()]
        print(json.dumps([texts.result(), [row["stdout"] for row in runs.result()]]))
    """
    assert run(shell, source) == [["a\n", "b\n"]] * 2


@pytest.mark.long
def test_many_items_large_values_and_none(shell):
    source = """
        import numpy
        assert list(meshwit.map(abs, [], name="none")) == []
        assert list(meshwit.map(pow, range(20_000), [2] * 20_000, name="many")) == [n * n for n in range(20_000)]
        for count in (2, 3):
            arrays = meshwit.map(lambda a: a + 1, [numpy.full(10**6, n) for n in range(count)], name="large")
            assert [a.sum() for a in arrays] == [10**6 * (n + 1) for n in range(count)]
        assert list(meshwit.map(bytes.upper, [b"a" * 10**6], name="bytes")) == [b"A" * 10**6]
    """
    run(shell, source)


@pytest.mark.long
@pytest.mark.main_path
def test_maps_continue_without_their_submitter(shell, hosts):
    home, other = hosts[1]
    info = shell.folder / "site-packages/lab-1.0.dist-info"
    info.mkdir(parents=True)
    (info.parent / "lab.py").write_text("__version__ = '1.0'\nGAIN = 100")
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: lab\nVersion: 1.0\n")
    (info / "WHEEL").write_text("Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
    (info / "direct_url.json").write_text('{"url": "file:///lab.whl", "archive_info": {}}')
    (info / "RECORD").write_text(f"lab.py,,\n{info.name}/METADATA,,\n{info.name}/WHEEL,,\n{info.name}/RECORD,,\n")
    source = """
        sys.path.append("site-packages")
        import helper, lab, socket
        def outlive(address):
            while socket.socket().connect_ex((address, 7723)) == 0:
                time.sleep(1)
        def measure(n):
            return n * lab.GAIN + helper.A + len(os.environ["TOKEN"])
        def read(n):
            return n if n != 1 else os.path.exists("data.txt") and open("data.txt").read()
        first = meshwit.map(outlive, [os.environ["SUBMITTER"]], detach=True)
        def probe(path):
            return __import__('ctypes').CDLL(None).access(path.encode(), 0)
        meshwit.map(probe, ['data.txt'], name='native', after=first)
        meshwit.map(abs, [-1], name="at home", requires="home", after=first)
        print(json.dumps([meshwit.map(f, range(4), name=f.__name__, after=first).id for f in (measure, read)]))
    """
    shell("echo A=1 >helper.py; printf mine >data.txt")
    _, reading = run(shell, source, f"TOKEN=s3cr3t-t0ken SUBMITTER={home.host.address}")
    home.kill()
    assert run(elsewhere(hosts), "print(meshwit.fetch('measure'))") == [13, 113, 213, 313]
    wait_for(lambda: other.job(reading)["state"] == "held", "the map to wait", other)
    assert "uses the file data.txt" in other.job(reading)["held_question"]
    # `grep` copes with the stand-in of an ended map, which its device may be deleting.
    search = ["grep", "-rlsF", "s3cr3t-t0ken", *(device.folder for device in hosts[1])]
    found = subprocess.run(search, capture_output=True, text=True, check=False).stdout.splitlines()
    assert set(map(os.path.basename, found)) == {"private.msgpack"}
    other.kill()
    for device in hosts[1]:
        device.up()
    for device in hosts[1]:
        device.wait_until_up()
    wait_until_all_know(hosts[1])
    assert run(elsewhere(hosts), "print(json.dumps(meshwit.fetch('read')))") == [0, "mine", 2, 3]
    assert run(shell, "print(meshwit.fetch('at home') + meshwit.fetch('native'))") == [1, 0]


@pytest.mark.long
def test_a_database_attached_by_a_parameter_prevents_reuse(shell):
    source = """
        import sqlite3
        sqlite3.connect("d1.db").execute(f"pragma user_version = {os.environ['VERSION']}")
        def read(n):
            database = sqlite3.connect(":memory:")
            database.execute("attach ? as other", (f"d{n}.db",))
            return database.execute("pragma other.user_version").fetchone()[0]
        print(next(meshwit.map(read, [1], name="attach", requires="home")))
    """
    assert [run(shell, source, f"VERSION={number}") for number in (1, 2)] == [1, 2]
