"""Calls that a program makes one after the other go straight to a worker process, and are calls like any other."""

import os
import socket
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import numpy as np
import pytest

import meshwit
from meshwit.client.executor import direct_calls
from meshwit.client.task_errors import TaskError
from meshwit.plugins.discovery import installed
from meshwit.pycall.local_connection import Listener, connect
from meshwit.pycall.worker import served_calls
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

MANY = 10_000
"""Calls after which even a busy machine has made some directly."""


def is_direct(_: object = None) -> bool:
    """True in a task that answers one call after the other."""
    return any(frame.filename == served_calls.__file__ for frame in traceback.extract_stack())


@pytest.fixture(params=[False, True], ids=["without a peer", "through the peer"])
def executor(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[meshwit.Executor]:
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    with (
        ServedEngine(tmp_path, installed()) if request.param else nullcontext(),
        meshwit.Executor(here=not request.param) as made,
    ):
        yield made


def becomes_direct(executor: meshwit.Executor) -> None:
    """Make short calls until one is direct. Only then does a test show anything about such calls."""
    assert any(executor.submit(is_direct).result() for _ in range(MANY))


@pytest.mark.sample(1)
def test_only_sequential_calls_become_direct(executor: meshwit.Executor) -> None:
    assert not executor.submit(is_direct).result()
    becomes_direct(executor)
    # On a busy machine, one worker that comes late makes the next `ROW_MAX` calls go the usual way.
    rounds = (sum(executor.submit(is_direct).result() for _ in range(1000)) for _ in range(MANY // 1000))
    assert any(direct > 500 for direct in rounds)
    assert not any(executor.map(is_direct, range(100)))
    becomes_direct(executor)


def test_direct_call_matches_ordinary_call(
    executor: meshwit.Executor, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    becomes_direct(executor)
    assert executor.submit(lambda x, *, by: x * by, "ab", by=2).result() == "abab"
    small = executor.submit(lambda a: a + 1, np.arange(3)).result()
    small[0] = 7
    assert small.tolist() == [7, 2, 3]
    assert executor.submit(lambda a: a.sum(), np.ones(1_000_000)).result() == 1_000_000
    becomes_direct(executor)
    assert executor.submit(bytes, 5_000_000).result() == bytes(5_000_000)

    becomes_direct(executor)
    executor.submit(print, "from the task").result()
    assert "from the task\n" in capsys.readouterr().out

    becomes_direct(executor)
    with pytest.raises(ZeroDivisionError) as raised:
        executor.submit(lambda: 1 / 0).result()
    assert any("where it ran" in note and "lambda" in note for note in raised.value.__notes__)
    with pytest.raises(TaskError, match=r"called sys\.exit\(3\)"):
        executor.submit(sys.exit, 3).result()

    becomes_direct(executor)
    monkeypatch.setenv("SET_BETWEEN_CALLS", "yes")
    assert executor.submit(os.environ.get, "SET_BETWEEN_CALLS").result() == "yes"


@pytest.mark.sample(1)
def test_a_direct_call_that_kills_its_process_fails_alone(executor: meshwit.Executor) -> None:
    becomes_direct(executor)
    with pytest.raises(TaskError) as raised:
        executor.submit(os._exit, 1).result()
    assert raised.value.kind == "killed"
    becomes_direct(executor)


def test_direct_calls_obey_limit_without_blocking(executor: meshwit.Executor, tmp_path: Path) -> None:
    """One task at a time: a second call waits for the first, and for nothing else."""

    def span(seconds: float) -> tuple[float, float]:
        began = time.monotonic()
        time.sleep(seconds)
        return began, time.monotonic()

    with meshwit.Executor(1, here=executor.here) as one:
        becomes_direct(one)
        first, second = (one.submit(span, 0.2) for _ in range(2))
        assert first.result()[1] <= second.result()[0]


def test_direct_calls_end_with_their_stream(executor: meshwit.Executor, monkeypatch: pytest.MonkeyPatch) -> None:
    """A program that changes a setting gets a new stream each time."""
    earlier = set(threading.enumerate())

    def streams() -> int:
        return sum(each.name in ("meshwit outcomes", "meshwit stream") for each in set(threading.enumerate()) - earlier)

    for setting in "abcd":
        monkeypatch.setenv("SET_BETWEEN_CALLS", setting)
        becomes_direct(executor)
    ends = time.monotonic() + 30
    while streams() > 4 and time.monotonic() < ends:
        time.sleep(0.05)
    assert streams() <= 4, "the present stream and that of its direct calls, two threads each at most"


@pytest.mark.long
def test_refused_direct_calls_back_off(executor: meshwit.Executor) -> None:
    """As when the calls require another device. Each attempt costs a thread and a socket."""
    attempts = []

    def refuse():
        attempts.append(time.monotonic())
        raise OSError("not here")

    executor.submit(int).result()
    ((_, stream),) = executor._streams._streams.values()
    stream.shortcut = direct_calls.DirectCalls(stream, refuse)
    assert all(executor.submit(abs, -1).result() == 1 for _ in range(3 * direct_calls.ROW_MAX))
    assert 1 <= len(attempts) <= 5


def talk_until(file: Path) -> None:
    print("first\nsecond")
    print("half a ", end="")
    while not file.exists():
        time.sleep(0.02)
    print("line")


def test_slow_call_streams_output_once(executor, capsys, tmp_path) -> None:
    call, said = executor.submit(talk_until, tmp_path / "go"), ""
    try:
        ends = time.monotonic() + 30
        while "second" not in (said := said + capsys.readouterr().out) and time.monotonic() < ends:
            time.sleep(0.02)
    finally:
        (tmp_path / "go").touch()
    assert said == "first\nsecond\n"
    call.result()
    assert capsys.readouterr().out == "half a line\n"


def test_slow_direct_call_prints_once(executor, capsys, tmp_path) -> None:
    becomes_direct(executor)
    call = executor.submit(talk_until, tmp_path / "go")
    time.sleep(2)
    (tmp_path / "go").touch()
    call.result()
    assert capsys.readouterr().out == "first\nsecond\nhalf a line\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize("most", [1, 3])
def test_calls_per_process_are_limited(executor, most) -> None:
    with meshwit.Executor(here=executor.here, max_tasks_per_child=most) as limited:
        processes = [*limited.map(lambda _: os.getpid(), range(7)), limited.submit(os.getpid).result()]
    assert max(Counter(processes).values()) <= most
    assert len({*processes}) < len(processes) or most == 1


def test_cancel_ends_a_direct_call(executor: meshwit.Executor) -> None:
    with meshwit.Executor(here=executor.here) as other:
        becomes_direct(other)
        endless = other.submit(time.sleep, 1000)
        time.sleep(0.1)
        other.cancel()
        with pytest.raises(Exception, match="cancelled"):
            endless.result(30)


def test_channel_carries_all_message_sizes() -> None:
    messages = [b"", b"x", bytes(70_000), bytes(3_000_000), b"end"]
    found: list[bytes | None] = []

    def answer(listener: Listener) -> None:
        with connect(listener.address, listener.key) as line:
            for message in messages:
                line.send(message)

    with Listener() as listener:
        thread = threading.Thread(target=answer, args=(listener,))
        thread.start()
        line = listener.accept(10)
        assert line is not None
        with line:
            found += [line.receive(10) for _ in messages]
            with pytest.raises(OSError, match="closed"):
                line.receive(10)
        thread.join()
    assert found == messages


def test_channel_requires_key() -> None:
    with Listener() as listener:
        refused: list[type[BaseException]] = []

        def knock() -> None:
            try:
                connect(listener.address, b"another key")
            except OSError as error:
                refused.append(type(error))

        thread = threading.Thread(target=knock)
        thread.start()
        assert listener.accept(10) is None
        thread.join()
        assert refused == [PermissionError]

        silent = socket.socket(socket.AF_UNIX if isinstance(listener.address, str) else socket.AF_INET)
        silent.connect(listener.address)
        assert listener.accept(10) is None
        silent.close()


@pytest.mark.long
def test_the_list_of_jobs_counts_direct_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    with ServedEngine(tmp_path, installed()) as served:
        with meshwit.Executor() as executor:
            made = next(count for count in range(1, MANY) if executor.submit(is_direct).result())
            made += sum(executor.submit(int).result() + 1 for _ in range(3000))
        ends = time.monotonic() + 30
        while True:
            (run,) = served.ask(lambda engine: engine.services.known_jobs.callers.views("me"))
            if run.state != "running" or time.monotonic() > ends:
                break
        assert (run.state, run.done, run.total, sum(run.peers.values())) == ("completed", made, made, made)
