"""What a named map keeps from its earlier runs, on two devices with file views.

Calls return a random token with their value, so a result with a known token was not computed again.
"""

import json
import pickle
import textwrap
import uuid

import pytest

from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.long
HEAD = """
import functools, glob, json, os, sys, time, uuid, meshwit
def token():
    return uuid.uuid4().hex
def show(results):
    print(json.dumps(list(results)), flush=True)
"""
NEW_TERMINAL = "TMUX_PANE=%7 WINDOWID=42 GPG_TTY=/dev/pts/9 SSH_TTY=/dev/pts/9 TERM=screen SHLVL=5 JPY_PARENT_PID=9"
FORMATS = {
    "parquet": (
        "pandas",
        "pandas.DataFrame({'x': [n, 1]}).to_parquet(path)",
        "pandas.read_parquet(path).x.sum()",
    ),
    "hdf5": ("h5py", "h5py.File(path, 'w')['x'] = [n, 1]", "h5py.File(path)['x'][:].sum()"),
}


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1") as made:
        yield made


class Caller:
    """Runs a program repeatedly, and keeps the `values` and `messages` of the last run."""

    def __init__(self, shell):
        self.shell, self._tokens = shell, set()

    def print(self, source, before="", code=0):
        (self.shell.folder / "main.py").write_text(HEAD + textwrap.dedent(source))
        ended = self.shell(f"{before} timeout 200 python main.py", code)
        self.messages = ended.stderr
        return json.loads(ended.stdout)

    def run(self, source, before="", code=0):
        """Return the positions of the results that are new."""
        results = self.print(source, before, code)
        self.values = [value for value, _ in results]
        computed = [number for number, (_, token) in enumerate(results) if token not in self._tokens]
        self._tokens.update(token for _, token in results)
        print(self.messages)
        return computed


@pytest.fixture
def caller(desk, request):
    return Caller(desk.shell(request.node.name))


@pytest.mark.main_path
@pytest.mark.parametrize("name", FORMATS)
def test_a_map_over_100_files_computes_only_what_is_missing_or_changed(caller, desk, name):
    library, write, read = FORMATS[name]
    module = f"import {library}\ndef write(path, n):\n    {write}\ndef read(path):\n    return int({read})\n"
    (caller.shell.folder / "formats.py").write_text(module)
    desk.give(caller.shell.folder)
    caller.shell("""mkdir data; python -c 'import formats; [formats.write(f"data/{n:02}", n) for n in range(100)]'""")
    source = f"""
        import formats
        def total(path):
            time.sleep(0.15)
            return formats.read(path), token()
        results = meshwit.map(total, sorted(glob.glob("data/*")), name="{name}")
        if os.path.exists("../crash"):
            while len(meshwit.fetch_items("{name}").values) < 80:
                time.sleep(0.1)
            meshwit.attach("{name}").cancel()
            show(meshwit.fetch_items("{name}").values.values())
            os._exit(9)
        show(results)
    """
    finished = len(caller.run(source, "touch ../crash;", code=9))
    assert len(caller.run(source, f"rm ../crash; {NEW_TERMINAL}")) == 100 - finished <= 20
    assert caller.values == list(range(1, 101))
    assert caller.run(source, """python -c 'import formats; formats.write("data/01", 500)';""") == [1]
    assert caller.values == [1, 501, *range(3, 101)] and "data/01" in caller.messages
    assert caller.run("# a comment" + textwrap.dedent(source), "sed -i '1i # a comment' formats.py;") == []
    files = (file for file in desk.devices[1].folder.rglob("*") if {"blobs", "environments"} & set(file.parts))
    assert sum(file.stat().st_size for file in files if file.is_file()) < 5 * 10**6, "packages were sent twice"


@pytest.mark.parametrize("place", ["home", "not home"])
def test_native_reads_count_through_links_and_for_later_calls(caller, place):
    source = f"""
        import ctypes
        @functools.cache
        def read(path):
            libc, byte = ctypes.CDLL(None), ctypes.c_char()
            libc.read(libc.open(path.encode(), 0), ctypes.byref(byte), 1)
            return byte.value.decode()
        def join(item):
            return read(item["path"]) + read("MODEL".lower()), token()
        show(meshwit.map(join, [dict(path=name) for name in "abc"], name="native {place}", requires="{place}"))
    """
    caller.run(source, "for f in a b x y; do echo $f > $f; done; echo c > ../c; ln -s ../c; ln -s x model;")
    assert caller.run(source, "echo A > a; echo C > ../c; touch b x;") == [0, 2]
    assert caller.values == ["Ax", "bx", "Cx"]
    caller.run(source, "ln -sf y model;")
    assert caller.values == ["Ay", "by", "Cy"]


def test_a_compiled_function_is_recognised(caller):
    pytest.importorskip("numba")
    source = """
        import numba
        @numba.njit(cache=True)
        def scale(n):
            return 2 * n
        show(meshwit.map(lambda n: (scale(n), token()), range(3), name="numba", requires="home"))
    """
    caller.run(source)
    assert caller.run("\n" + source, NEW_TERMINAL) == []
    caller.run(source.replace("2 * n", "3 * n"))
    assert caller.values == [0, 3, 6]


def test_good_values_survive_a_failure_and_its_repair(caller):
    source = """
        POLE = 3
        meshwit.map(lambda n: (6 // (n - POLE), token()), range(5), name="pole", detach=True)
        outcomes = meshwit.fetch("pole", return_exceptions=True)
        values, errors, pending = meshwit.fetch_items("pole")
        assert not pending and all(type(outcomes[n]) is type(errors[n]) is ZeroDivisionError for n in errors)
        show(values.values())
    """
    caller.run(source)
    assert caller.values == [-2, -3, -6, 6]
    lines = caller.shell("meshwit result pole", 1).stdout.splitlines()
    [saved] = caller.shell.folder.glob("*.pickle")
    assert [int(line.partition(":")[0]) for line in lines] == list(pickle.loads(saved.read_bytes())) == [0, 1, 2, 4]
    repaired = source.replace("= 3", "= -1")
    assert caller.run(repaired.replace("detach", "keep_results")) == [3]
    assert "POLE" in caller.messages
    assert caller.run(repaired) == [0, 1, 2, 4]
    assert caller.values == [6, 3, 2, 1, 1]


@pytest.mark.parametrize("name", ["prepared", ""])
def test_initializer_and_progress(caller, name):
    source = f"""
        def load(position):
            global BASE
            BASE = open("ab"[position]).read(1)
        def join(path):
            return BASE + open(path).read(1), token()
        sys.stderr.isatty = lambda: True
        show(meshwit.map(join, "ab", name="{name}", initializer=load, initargs=[0], progress=True, requires="home"))
    """
    caller.run(source, "echo 1 > a; echo 2 > b;")
    assert caller.values == ["11", "12"] and "2 of 2" in caller.messages
    assert caller.run(source) == ([] if name else [0, 1])
    caller.run(source, "echo 3 > a;")
    assert caller.values == ["33", "32"]
    caller.run(source.replace("[0]", "[1]"))
    assert caller.values == ["23", "22"]


def test_calls_that_no_view_can_serve_work_in_place(caller):
    source = """
        import sqlite3
        def insert(n):
            with sqlite3.connect("study.db", timeout=60) as database:
                database.execute("insert into trials values (?)", (n,))
            database.close()
        sqlite3.connect("study.db").execute("create table trials (n)")
        list(meshwit.map(insert, range(6), name="database"))
        show(n for n, in sqlite3.connect("study.db").execute("select n from trials order by n"))
    """
    assert caller.print(source) == list(range(6))
    assert "discarded" in caller.messages


def test_live_files_arrive_early_and_are_no_inputs(caller):
    source = """
        def train(n):
            os.makedirs("saved", exist_ok=True)
            with open(f"saved/{n}", "w") as file:
                file.write("epoch 1")
            while not os.path.exists("seen"):
                time.sleep(0.1)
            return n, token()
        results = meshwit.map(train, range(2), name="live", live=["saved", "seen"], requires="home")
        while not glob.glob("saved/*"):
            time.sleep(0.1)
        open("seen", "w").close()
        show(results)
    """
    assert caller.run(source) == [0, 1]
    assert caller.run(source) == []


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_variables_that_only_a_child_process_reads_count(caller, method):
    source = f"""
        import multiprocessing
        def ask_child(name):
            with multiprocessing.get_context("{method}").Pool(1) as pool:
                return pool.apply(os.getenv, [name])
        if __name__ == "__main__":
            show(meshwit.map(ask_child, ["RATE"], name="{method}", requires="home"))
    """
    assert [caller.print(source, f"RATE={rate}") for rate in "12"] == [["1"], ["2"]]


def test_the_main_file_counts_if_a_call_runs_it(caller):
    source = """
        if sys.argv[1:]:
            print("first", end="")
        else:
            show(meshwit.map(lambda n: os.popen(f"python main.py {n}").read(), [1], name="itself", requires="home"))
    """
    assert caller.print(source) == ["first"]
    assert caller.print(source.replace("first", "second")) == ["second"]


def test_values_are_saved_even_if_some_files_cannot_be(caller):
    source = """
        import pathlib
        show(meshwit.map(lambda n: pathlib.Path(f"../{n}").write_text("abc"), [1], name="above", detach=True).result())
    """
    assert caller.print(source) == [3]
    fetched = caller.shell("meshwit result above --out copy")
    assert fetched.stdout == "3\n" and "outside" in fetched.stderr
    assert json.loads(caller.shell("meshwit result above --out copy --json").stdout)["values"] == [3]
    assert [pickle.loads(file.read_bytes()) for file in caller.shell.folder.glob("copy/*.pickle")] == [[3]]


@pytest.mark.parametrize(("name", "place"), [("RATE", "home"), ("RATE", "not home"), ("WINDOW", "home")])
def test_variables_that_only_native_code_reads_count(caller, name, place):
    source = f"""
        import ctypes
        def read(n):
            getenv = ctypes.CDLL(None).getenv
            getenv.restype = ctypes.c_char_p
            return int(getenv(b"{name}")), token()
        show(meshwit.map(read, [1], name="{name} {place}", requires="{place}"))
    """
    caller.run(source, f"{name}=1")
    assert caller.run(source, f"{name}=1 {NEW_TERMINAL}") == []
    caller.run(source, f"{name}=2")
    assert caller.values == [2] and name in caller.messages


def test_the_search_path_of_a_subprocess_counts(caller):
    source = 'show(meshwit.map(lambda n: os.popen("tool").read(), [1], name="path", requires="home"))'
    caller.shell("for n in a b; do mkdir $n; echo printf $n > $n/tool; chmod +x $n/tool; done")
    assert [caller.print(source, f"PATH=$PWD/{name}:$PATH") for name in "ab"] == [["a"], ["b"]]


SERVER = """
import ctypes, socket, struct, subprocess, threading
server = socket.create_server((HOST, 8123))
def serve():
    while True:
        server.accept()[0].send(open("answer", "rb").read())
threading.Thread(target=serve, daemon=True).start()
def ask_natively(n):
    libc, byte = ctypes.CDLL(None), ctypes.c_char()
    address = struct.pack("HH4s8x", socket.AF_INET, socket.htons(8123), socket.inet_aton(HOST))
    libc.connect(descriptor := libc.socket(socket.AF_INET, socket.SOCK_STREAM, 0), address, len(address))
    libc.read(descriptor, ctypes.byref(byte), 1)
    return int(byte.value)
def ask_by_program(n):
    return int(subprocess.check_output(["bash", "-c", f"cat < /dev/tcp/{HOST}/8123"]))
"""


def make_server(desk, *, is_loopback):
    return f"HOST = '{'127.0.0.1' if is_loopback else desk.devices[0].host.address}'{SERVER}"


@pytest.mark.parametrize(
    ("function", "place"), [("ask_natively", "home"), ("ask_natively", "not home"), ("ask_by_program", "home")]
)
def test_responses_that_python_does_not_see_are_not_reused(caller, desk, function, place):
    source = make_server(desk, is_loopback=place == "home")
    source += f'show(meshwit.map({function}, [1], name="{function} {place}", requires="{place}"))'
    assert [caller.print(source, f"echo {number} > answer;") for number in (1, 2)] == [[1], [2]]


@pytest.mark.parametrize(
    ("is_loopback", "before", "reason"),
    [(True, "", "a server"), (False, "", "a server"), (True, "MESHWIT_FILE_VIEW=off", "native code")],
)
def test_a_detached_map_needs_the_device_of_its_server(caller, desk, is_loopback, before, reason):
    source = make_server(desk, is_loopback=is_loopback)
    source += "meshwit.map(lambda n: time.sleep(ask_natively(n)), range(500), detach=True).cancel(); show([])"
    caller.print(source, f"echo 1 > answer; {before}")
    assert "keep this device on" in caller.messages and reason in caller.messages


def test_files_in_shared_memory_count(caller):
    file = f"/dev/shm/{uuid.uuid4().hex}"
    source = f'show(meshwit.map(lambda n: os.popen("cat {file}").read(), [1], name="memory", requires="home"))'
    try:
        assert caller.print(source) == [""]
        assert [caller.print(source, f"printf {letter} > {file};") for letter in "ab"] == [["a"], ["b"]]
    finally:
        caller.shell(f"rm -f {file}")


def test_libraries_that_use_ctypes_allow_reuse_without_a_view(caller):
    source = """
        def fit(n):
            import sklearn.cluster
            return sklearn.cluster.KMeans(1).fit([[0], [n]]).inertia_, token()
        show(meshwit.map(fit, [2], name="clusters", requires="home"))
    """
    assert [caller.run(source, "MESHWIT_FILE_VIEW=off") for _ in range(2)] == [[0], []]
