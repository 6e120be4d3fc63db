"""An exception that leaves a block waits for the calls, as in the standard class. Only Ctrl-C stops them."""

import os
import signal
import subprocess
import sys
import textwrap
from contextlib import nullcontext

import pytest

from meshwit.plugins.discovery import installed
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

START = """
import asyncio, os, signal, sys, threading, time, traceback
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
import meshwit

def wait_for(*names):
    while not all(map(os.path.exists, names)):
        time.sleep(0.01)

def rewrite(name):
    with open(name, "w") as file:
        Path(name + ".began").touch()
        wait_for("left")
        file.write("new\\n" * 50)

def fail(kind):
    wait_for("a.began", "b.began", "c.began")
    raise kind

def when_waiting(action):
    '''Act once the main thread waits for its calls, which a pool that stops them does only afterwards.'''
    def watch():
        while True:
            frame = sys._current_frames()[threading.main_thread().ident]
            names = [each.name for each in traceback.extract_stack(frame)]
            if "shutdown" in names and {"wait", "join"} & set(names):
                return action()
            time.sleep(0.01)
    threading.Thread(target=watch, daemon=True).start()

def count_lines():
    print([len(Path(name).read_text().splitlines()) for name in "abc"])

if __name__ == "__main__":
    Pool = {"standard": ProcessPoolExecutor, "meshwit": meshwit.Executor}[sys.argv[1]]
"""


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))

    def run(main, pool="meshwit"):
        (run.folder / pool).mkdir()
        (run.folder / pool / "p.py").write_text(START + textwrap.indent(textwrap.dedent(main), "    "))
        for name in "abc":
            (run.folder / pool / name).write_text("old\n" * 7)
        command = [sys.executable, "p.py", pool]
        return subprocess.run(command, cwd=run.folder / pool, capture_output=True, text=True, timeout=120, check=False)

    run.folder = tmp_path
    return run


LEAVING = {
    "a call raises": "pool.submit(fail, ValueError).result()",
    "a call raises KeyboardInterrupt": "pool.submit(fail, KeyboardInterrupt).result()",
    "the program exits": "fail(SystemExit)",
}


@pytest.mark.sample(1)
@pytest.mark.parametrize("how", LEAVING)
def test_an_exception_waits_for_the_calls(run, how):
    main = f"""
        when_waiting(Path("left").touch)
        try:
            with Pool(4) as pool:
                calls = [pool.submit(rewrite, name) for name in "abc"]
                {LEAVING[how]}
        except BaseException:
            count_lines()
    """
    assert run(main).stdout == run(main, "standard").stdout == "[50, 50, 50]\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize("by_peer", [False, True])
def test_calls_that_have_not_begun_still_run(run, by_peer):
    main = """
        when_waiting(Path("left").touch)
        try:
            with Pool(1) as pool:
                pool.map(rewrite, "abc")
                raise ValueError
        except ValueError:
            count_lines()
    """
    with ServedEngine(run.folder / "home", installed()) if by_peer else nullcontext():
        assert run(main).stdout == run(main, "standard").stdout == "[50, 50, 50]\n"


TWO = """
    def work(name):
        if name == "a":
            return rewrite(name)
        wait_for("a.began")
        return 1 / (name == "ok")
"""
needs_two_cores = pytest.mark.skipif((os.process_cpu_count() or 1) < 2, reason="needs two cores")


@needs_two_cores
@pytest.mark.long
@pytest.mark.parametrize(("first", "error"), [("bad", "ZeroDivisionError"), ("ok", "KeyError")])
def test_a_map_that_ends_early_lets_its_running_calls_finish(run, first, error):
    main = f"""{TWO}
    when_waiting(Path("left").touch)
    for _ in meshwit.map(work, ["{first}", "a"]):
        raise KeyError
    """
    assert error in run(main).stderr
    assert (run.folder / "meshwit/a").read_text() == "new\n" * 50


PRESS = "os.kill(os.getpid(), signal.SIGINT)"
INTERRUPTED = {
    "in the block": f"""
        with Pool(1) as pool:
            pool.submit(rewrite, "a"), wait_for("a.began"), {PRESS}, wait_for("left")
    """,
    "while the block waits": f"""
        with Pool(1) as pool:
            pool.submit(rewrite, "a"), wait_for("a.began"), when_waiting(lambda: {PRESS})
            raise ValueError
    """,
    "under asyncio": f"""
        async def main():
            with Pool(1) as pool:
                call = asyncio.wrap_future(pool.submit(rewrite, "a"))
                wait_for("a.began"), {PRESS}
                await call
        asyncio.run(main())
    """,
    "in the loop over a map": f"""
        for _ in meshwit.map(lambda name: name and rewrite(name), ["", "a"]):
            wait_for("a.began"), {PRESS}, wait_for("left")
    """,
}


@pytest.mark.skipif(os.name != "posix", reason="needs POSIX signals")
@pytest.mark.sample(1)
@pytest.mark.parametrize("when", INTERRUPTED)
def test_ctrl_c_stops_calls_that_would_never_end(run, when):
    start = "signal.signal(signal.SIGINT, signal.default_int_handler)\n"  # a test in the background ignores it
    done = run(start + textwrap.dedent(INTERRUPTED[when]))
    assert done.returncode == -signal.SIGINT, done.stderr
