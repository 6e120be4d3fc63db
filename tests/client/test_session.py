"""Meshwit from Python, with real worker processes: sessions, parameters, events, pausing, cancelling."""

import asyncio
import datetime
import itertools
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import anyio
import anyio.lowlevel
import numpy
import psutil
import pytest
import trio

import meshwit
from meshwit import events
from meshwit.client import session as client
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
from tests.mischief import Mischief
from tests.patience import PATIENCE_S
from tests.portability import needs_trio

SUM = """
Job:Sum(IntCollection:numbers, Int:start = 0)
{
    Int:sum = start;
    ForEach(number in numbers) { sum = sum + number; }
    Trace("sum is " + sum);
    Return(sum, "done");
}
Job:Other(String:name) { Return("hello " + name); }
"""
GRID = """
Job:Main(Int:count)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Mischief.Double(x);
    Trace("counted");
    Return(ys.Count);
}
"""


def registry() -> Registry:
    """Everything installed, and the controller of these tests."""
    return Registry([*installed().controllers.values(), Mischief()])


@pytest.fixture(scope="module")
def session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[meshwit.Session]:
    """Two worker processes, for all tests of the module."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        with meshwit.Session(workers=2, roots=[tmp_path_factory.mktemp("root")], registry=registry()) as made:
            yield made


class Watched:
    """A job that runs, and its events as they come."""

    def __init__(self, session: meshwit.Session, text: str, *args: object) -> None:
        self._queue: queue.SimpleQueue[events.JobEvent] = queue.SimpleQueue()
        self.seen: list[events.JobEvent] = []
        program = client.load_program(text, registry())
        self.handle = session.start(program, None, args, on_event=self._queue.put)

    def until(self, kind: type, **fields: object) -> events.JobEvent:
        """Wait for an event of this kind whose fields are these."""
        give_up = time.monotonic() + PATIENCE_S
        while time.monotonic() < give_up:
            event = self._queue.get(timeout=PATIENCE_S)
            self.seen.append(event)
            if isinstance(event, kind) and all(getattr(event, name) == value for name, value in fields.items()):
                return event
        raise AssertionError(f"{kind.__name__} with {fields} was never told")

    def until_running(self) -> events.Lane:
        """Wait until a worker process has begun with a task; what it does."""
        while True:
            lanes = self.until(events.LanesChanged).lanes
            for lane in lanes:
                if lane.state == "running":
                    return lane

    def ends(self) -> meshwit.Outcome:
        """The outcome; all events are seen by then."""
        outcome = self.handle.wait(PATIENCE_S)
        assert outcome is not None, "the job did not end"
        while not self._queue.empty():
            self.seen.append(self._queue.get())
        return outcome


# --- running -----------------------------------------------------------------------------------------------------


def test_run_source_string(session):
    outcome = session.run(SUM, [1, 2, 3])
    assert outcome.state == "completed"
    assert outcome.variables == {"sum": 6}
    assert outcome.returned == [6, "done"]
    assert outcome.trace == ["sum is 6"]
    assert outcome.error is None


def test_run_file(session, tmp_path):
    path = tmp_path / "sum.wit"
    path.write_text(SUM)
    assert session.run(path, [1]).returned == session.run(str(path), [1]).returned == [1, "done"]


@pytest.mark.processes
def test_compiled_script_is_reusable(session):
    program = meshwit.compile(GRID, registry=registry())
    assert [session.run(program, count).returned for count in (3, 0, 500)] == [[3], [0], [500]]


@pytest.mark.processes
def test_results_of_many_tasks_are_in_order(session):
    assert session.run(GRID, 5000).variables["ys"] == list(range(0, 10_000, 2))


def test_select_job_by_name(session):
    assert session.run(SUM, "you", job="Other").returned == ["hello you"]


def test_invalid_script_runs_nothing(session):
    with pytest.raises(meshwit.ScriptError) as raised:
        session.run("Job:Main() { Int:a = x; Strng:b; }")
    assert {each.code for each in raised.value.diagnostics} == {"WIT201", "WIT202"}


def test_missing_file_raises_os_error(session, tmp_path):
    with pytest.raises(FileNotFoundError, match="nowhere"):
        session.run(tmp_path / "nowhere.wit")


def test_a_session_needs_a_worker():
    with pytest.raises(ValueError, match="at least one worker"):
        meshwit.Session(workers=0)


def test_module_level_run_shares_session():
    """`meshwit.run` starts it when first used."""
    assert meshwit.run(SUM, numbers=[2, 3]).returned == [5, "done"]
    assert client._shared_session() is client._shared_session()


# --- parameters --------------------------------------------------------------------------------------------------


def test_positional_and_keyword_parameters(session):
    assert session.run(SUM, [1], 10).variables == {"sum": 11}
    assert session.run(SUM, [1], start=20).variables == {"sum": 21}
    assert session.run(SUM, start=30, numbers=[1]).variables == {"sum": 31}
    assert session.run(SUM, numbers=range(4)).variables == {"sum": 6}


@pytest.mark.parametrize(
    ("args", "params", "said"),
    [
        ((), {}, r"`numbers` \(IntCollection\) is missing"),
        (([1], 2, 3), {}, "3 values for the parameters `numbers`"),
        (([1],), {"numbers": [2]}, "`numbers` is given twice"),
        (([1],), {"strat": 2}, "no parameter `strat`, did you mean `start`"),
        (("one",), {}, r"`numbers` \(IntCollection\)"),
        (([1], 2**40), {}, r"`start` \(Int\)"),
        (([1, "x"], 2.5), {}, r"numbers.*; .*start"),
        ((Path("no-such-file"),), {}, "there is no file no-such-file"),
    ],
)
def test_invalid_parameter_fails_before_running(session, args, params, said):
    with pytest.raises(meshwit.ParameterError, match=said):
        session.run(SUM, *args, **params)


def test_unknown_job_name(session):
    with pytest.raises(meshwit.ParameterError, match="no job `Oter`; the script has `Sum`, `Other`"):
        session.run(SUM, "you", job="Oter")


# --- asynchronous ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "run",
    [asyncio.run, pytest.param(lambda coroutine: trio.run(lambda: coroutine), marks=needs_trio)],
    ids=["asyncio", "trio"],
)
def test_run_async_on_either_loop(run):
    assert run(meshwit.run_async(SUM, [1, 2], start=3)).returned == [6, "done"]


@pytest.mark.parametrize("backend", ["asyncio", pytest.param("trio", marks=needs_trio)])
def test_cancelling_run_async_cancels_the_job(backend):
    jobs = client._shared_session()._ready.result().leader_service.jobs

    async def main() -> None:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(meshwit.run_async, "Job:Main() { Pause(600000); }")
            while not jobs:
                await anyio.lowlevel.checkpoint()
            tasks.cancel_scope.cancel()
        while jobs:
            await anyio.lowlevel.checkpoint()

    anyio.run(main, backend=backend)
    assert jobs == []


def test_cancel_during_async_start_leaves_no_job():
    jobs = client._shared_session()._ready.result().leader_service.jobs

    async def main() -> None:
        for wait_s in (0, 0.0002, 0.0005, 0.001, 0.003):
            task = asyncio.create_task(meshwit.run_async("Job:Main() { Pause(600000); }"))
            await asyncio.sleep(wait_s)
            task.cancel()
        await asyncio.sleep(0.5)
        async with asyncio.timeout(PATIENCE_S):
            while jobs:
                await asyncio.sleep(0.01)

    asyncio.run(main())
    assert jobs == []


# --- events ------------------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_events_are_ordered(session):
    watched = Watched(session, GRID, 50)
    watched.ends()
    reported = [type(event).__name__ for event in watched.seen]
    assert reported[0] == "JobStarted"
    assert reported[-1] == "Completed"
    order = [
        reported.index(kind) for kind in ("JobStarted", "StepStarted", "Progressed", "Traced", "Returned", "Completed")
    ]
    assert order == sorted(order)
    assert all(a.at <= b.at for a, b in itertools.pairwise(watched.seen))
    last = [event for event in watched.seen if isinstance(event, events.Progressed)][-1]
    assert (last.done, last.total, last.failed) == (50, 50, 0)


@pytest.mark.processes
def test_worker_lanes_are_reported(session, tmp_path):
    gate = tmp_path / "gate"
    watched = Watched(session, f'Job:Main() {{ Int:x = Mischief.WaitFor("{gate.as_posix()}"); }}')
    lane = watched.until_running()
    assert (lane.activity, lane.item) == ("Mischief.WaitFor", 0)
    gate.touch()
    assert watched.ends().variables == {"x": 0}


@pytest.mark.processes
def test_watcher_exception_does_not_affect_job(session):
    """Its fault is not the job's."""

    def broken(event: events.JobEvent) -> None:
        raise RuntimeError("the watcher is broken")

    program = meshwit.compile(GRID, registry=registry())
    outcome = session.start(program, None, (20,), on_event=broken).wait(PATIENCE_S)
    assert outcome is not None
    assert outcome.returned == [20]


# --- pause and cancel --------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_paused_job_starts_no_tasks(session, tmp_path):
    gate, mark = tmp_path / "gate", tmp_path / "mark"
    watched = Watched(
        session,
        f"""
        Job:Main() {{
            IntCollection:a = Grid.ForEach(x in [7]) => Mischief.WaitFor("{gate.as_posix()}", x);
            Int:b = Mischief.Touch("{mark.as_posix()}");
        }}
        """,
    )
    watched.until_running()
    watched.handle.pause()
    watched.until(events.Paused)
    gate.touch()
    watched.until(events.Progressed, done=1)
    assert watched.handle.wait(0) is None
    assert not mark.exists()
    watched.handle.resume()
    assert watched.ends().variables == {"a": [7], "b": 1}
    assert mark.exists()
    assert any(isinstance(event, events.Resumed) for event in watched.seen)


@pytest.mark.processes
def test_cancel_kills_process_tree(session, tmp_path):
    note = tmp_path / "note"
    watched = Watched(
        session, f'Job:Main() {{ Trace("begun"); Int:x = Mischief.StartChild("{note.as_posix()}"); Trace(x); }}'
    )
    started = _appeared(note)
    processes = [psutil.Process(int(number)) for number in started.split()]
    watched.handle.cancel()
    outcome = watched.ends()
    assert (outcome.state, outcome.trace) == ("cancelled", ["begun"])
    assert isinstance(watched.seen[-1], events.Cancelled)
    _, alive = psutil.wait_procs(processes, timeout=PATIENCE_S)
    assert alive == []
    assert session.run(GRID, 4).variables["ys"] == [0, 2, 4, 6]


def _appeared(path: Path) -> str:
    """What is in a file, once it is there."""
    for _ in range(int(PATIENCE_S / 0.01)):
        if path.exists():
            return path.read_text()
        threading.Event().wait(0.01)
    raise AssertionError(f"{path} never appeared")


@pytest.mark.processes
def test_cancel_keeps_partial_results(session, tmp_path):
    count = 40
    watched = Watched(
        session,
        f"""
        Job:Main() {{
            IntCollection:before = Grid.ForEach(x in [1, 2]) => Mischief.Double(x);
            IntCollection:ys = Grid.ForEach(x in Int.Range(0, {count}))
                => Mischief.WaitAt(x, {count - 1}, "{(tmp_path / "never").as_posix()}");
        }}
        """,
    )
    watched.until(events.Progressed, done=count - 1)
    watched.handle.cancel()
    outcome = watched.ends()
    assert outcome.variables == {"before": [2, 4], "ys": None}
    assert outcome.partial == {"ys": {number: number for number in range(count - 1)}}


@pytest.mark.processes
def test_cancelling_twice_or_late_does_nothing(session):
    watched = Watched(session, "Job:Main() { Return(1); }")
    outcome = watched.ends()
    watched.handle.cancel()
    watched.handle.kill()
    watched.handle.pause()
    watched.handle.resume()
    assert session.run(GRID, 2).state == "completed"
    assert watched.handle.result() is outcome
    assert outcome.state == "completed"


def test_cancel_busy_loop(session):
    watched = Watched(session, 'Job:Main() { Trace("begun"); While(true) { } }')
    watched.until(events.Traced)
    watched.handle.cancel()
    assert watched.ends().state == "cancelled"


# --- several jobs ------------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_concurrent_jobs_are_isolated(session, tmp_path):
    """Each waits for what another one does."""
    first, second = tmp_path / "first", tmp_path / "second"
    one = Watched(
        session,
        f'Job:Main() {{ Int:a = Mischief.WaitFor("{first.as_posix()}", 1); '
        f'Int:b = Mischief.Touch("{second.as_posix()}"); }}',
    )
    two = Watched(
        session,
        f'Job:Main() {{ Int:a = Mischief.Touch("{first.as_posix()}"); '
        f'Int:b = Mischief.WaitFor("{second.as_posix()}", 2); }}',
    )
    many = [Watched(session, GRID, count) for count in (10, 200, 3)]
    assert one.ends().variables == {"a": 1, "b": 1}
    assert two.ends().variables == {"a": 1, "b": 2}
    for watched, count in zip(many, (10, 200, 3), strict=True):
        assert watched.ends().returned == [count]


# --- the end of a session ----------------------------------------------------------------------------------------


PROCESSES = """
import time
import psutil
import meshwit

def children():
    return psutil.Process().children(recursive=True)

if __name__ == "__main__":
    with meshwit.Session(workers=2) as short:
        assert short.run("Job:Main() { Return(10); }").returned == [10]
        short.warm()
        while not (workers := children()):
            time.sleep(0.01)
    _, alive = psutil.wait_procs(workers, timeout=30)
    print(len(alive), len(children()))
"""


@pytest.mark.processes
def test_a_closed_session_leaves_no_process(tmp_path):
    """A program of its own: nothing that other tests started counts."""
    (tmp_path / "short.py").write_text(PROCESSES)
    done = subprocess.run(
        [sys.executable, "short.py"], cwd=tmp_path, capture_output=True, text=True, timeout=4 * PATIENCE_S
    )
    assert done.stdout.split() == ["0", "0"], done.stderr


def test_closing_a_session_cancels_its_jobs():
    """Whoever waits for an outcome gets one."""
    short = meshwit.Session(workers=1, registry=registry()).__enter__()
    handle = short.start(meshwit.compile("Job:Main() { Pause(600000); }"))
    short.close()
    outcome = handle.wait(PATIENCE_S)
    assert outcome is not None
    assert outcome.state == "cancelled"


def test_closed_session_raises():
    short = meshwit.Session(workers=1, registry=registry()).__enter__()
    short.close()
    short.close()
    with pytest.raises(RuntimeError, match="session is closed"):
        short.run("Job:Main() { Return(1); }")


@pytest.mark.processes
def test_captured_value_of_unrelated_type(session):
    script = """
    Job:Main()
    {
        Vector:v = Vector([5.0, 6.0, 7.0]);
        DoubleCollection:ys = Grid.ForEach(x in Int.Range(0, 3)) => Double(v[x]);
    }
    """
    outcome = session.run(script)
    assert list(outcome.variables["ys"]) == [5.0, 6.0, 7.0]


def test_pandas_missing_values_are_null(session):
    """It writes `nan`, which would break sorting and statistics."""
    pandas = pytest.importorskip("pandas")
    days = pandas.to_datetime(["2026-01-02", None, "2026-01-01"])
    frame = pandas.DataFrame({"n": [5.0, None, 1.0], "day": days})
    text = "Job:Main(MapCollection:rows, Array:ns, DoubleCollection:xs) { Return(rows, ns, xs[1] == xs[1]); }"
    rows, numbers, is_number = session.run(
        text, frame.to_dict("records"), frame["n"].to_numpy(), [1.0, float("nan")]
    ).returned
    assert [row["n"] for row in rows] == numbers == [5.0, None, 1.0]
    assert [row["day"] and row["day"].day for row in rows] == [2, None, 1]
    assert not is_number, "`nan` as a number stays what it is"


def test_numpy_scalars_are_accepted(session):
    text = """
Job:Main(Double:x, Int:n, String:t, IntCollection:ns, DateTime:day) { Return(x, n, t, ns, day); }
"""
    moment = numpy.datetime64("2026-01-02T03:04:05.5", "ns")
    given = numpy.float64(3), numpy.int32(4), numpy.str_("a"), [numpy.int64(1), 2], moment
    assert session.run(text, *given).returned == [3.0, 4, "a", [1, 2], datetime.datetime(2026, 1, 2, 3, 4, 5, 500_000)]
    assert session.run(text, *given[:4], datetime.date(2026, 1, 2)).returned[4] == datetime.datetime(2026, 1, 2)


def test_date_columns_are_accepted(session):
    moments = numpy.array(["2026-01-02T03:04"], "datetime64[ns]")
    text = "Job:Main(Array:days, Array:spans) { Return(days, spans); }"
    wanted = [[datetime.datetime(2026, 1, 2, 3, 4)], [datetime.timedelta(0)]]
    assert session.run(text, moments, moments - moments).returned == wanted
    rows = [{"Day": datetime.date(2026, 1, 2)}]
    assert session.run("Job:Main(MapCollection:rows) { Return(rows[0].Day.Day); }", rows).returned == [2]
    column = pytest.importorskip("pandas").Series(moments)
    assert session.run(text, column, column - column).returned == wanted


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_warnings_of_the_checker_are_logged(tmp_path, caplog, encoding):
    (tmp_path / "rate.wit").write_text("Job:Main(Int:a, Int:b) {\nDouble:rate = a / b; Return(rate); }", encoding)
    assert meshwit.run(tmp_path / "rate.wit", 1, 2, here=True).returned == [0.0]
    assert "rate.wit:2: WIT905" in caplog.text


@pytest.mark.processes
@pytest.mark.parametrize("left", [["a.jpg"], []])
def test_stale_files_are_logged_with_any_suffix(tmp_path, monkeypatch, caplog, left):
    monkeypatch.chdir(tmp_path)
    script = 'Job:Main(StringCollection:all) { ForEach(p in all) { Files.WriteText("out/" + Files.Name(p), ""); } }'
    meshwit.run(script, ["b.heic", "a.jpg"], here=True)
    assert "has not written" not in caplog.text
    meshwit.run(script, left, here=True)
    assert "out/b.heic" in caplog.text


@pytest.mark.slow
def test_data_frame_index_becomes_key_columns(session):
    frame = pytest.importorskip("pandas").DataFrame({"Shop": ["a", "b"], 2026: [1.5, None]})
    text = "Job:Main(MapCollection:rows) { Return(rows); }"
    for table in (frame, frame.set_index("Shop")):
        assert session.run(text, table).returned == [[{"Shop": "a", "2026": 1.5}, {"Shop": "b", "2026": None}]]
    with pytest.raises(meshwit.ParameterError, match="one name of its own"):
        session.run(text, frame[["Shop", "Shop"]])
