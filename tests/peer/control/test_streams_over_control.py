"""Streams over the control socket: the real client, the real server and a real engine with worker processes."""

import time
from collections.abc import Iterator
from pathlib import Path

import numpy
import pytest

import meshwit
from meshwit.client.connection import job_client
from meshwit.client.connection.web_socket import ClosedError
from meshwit.client.executor import remote_streams
from meshwit.client.executor.remote_streams import open_stream
from meshwit.client.task_errors import StreamEndedError, TaskError
from meshwit.events import Completed, ItemFailed
from meshwit.outcome import TaskFault
from meshwit.peer.control import stream_socket
from meshwit.peer.control.job_messages import Accepted, CloseStream, Items, OpenStream, StreamEnded, encode
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
from tests import importable
from tests.mischief import Mischief
from tests.patience import PATIENCE_S
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

REGISTRY = Registry([*installed().controllers.values(), Mischief()])
CODEC = REGISTRY.codec()


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedEngine]:
    """One peer that allows the functions of one module, for all tests."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        home = tmp_path_factory.mktemp("home")
        with ServedEngine(home, REGISTRY, functions=("tests.importable", "numpy")) as made:
            patched.setenv("MESHWIT_HOME", str(home))
            yield made


def opened(served: ServedEngine, activity: str = "Mischief.Double", **more):
    return open_stream(served.client, OpenStream(activity=activity, **more), CODEC)


def follow(connection) -> None:
    """Hears what the peer says until there is no more."""
    while True:
        job_client.receive_message(connection, PATIENCE_S)


def test_items_produce_outcomes(served):
    with opened(served) as stream:
        futures = stream.submit_many(range(3000))
        assert [each.result(PATIENCE_S) for each in futures] == [2 * x for x in range(3000)]
        assert stream.submit(7).result(PATIENCE_S) == 14


def test_failure_belongs_to_its_item(served):
    with opened(served, "Mischief.Raise") as stream:
        futures = stream.submit_many(range(6))
        with pytest.raises(TaskError, match="no such luck"):
            futures[3].result(PATIENCE_S)
        assert [futures[x].result(PATIENCE_S) for x in (0, 1, 2, 4, 5)] == [0, 1, 2, 4, 5]


def test_unserializable_item_fails_alone(served):
    with opened(served) as stream:
        futures = stream.submit_many([1, object(), 3])
        with pytest.raises(ValueError, match="cannot be serialized"):
            futures[1].result(PATIENCE_S)
        assert [futures[0].result(PATIENCE_S), futures[2].result(PATIENCE_S)] == [2, 6]


def test_bytes_in_flight_are_bounded(served, monkeypatch):
    monkeypatch.setattr(remote_streams, "UNACKNOWLEDGED_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(remote_streams, "ITEMS_BYTES", 200_000)
    monkeypatch.setattr(stream_socket, "UNACKNOWLEDGED_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(stream_socket, "MEMORY_SHARE_MAX", 0)
    array = numpy.arange(25_000.0)
    with opened(served, "Python.Call", arguments=2, requires="python.functions") as stream:
        futures = stream.submit_many([("numpy:negative", [array + n]) for n in range(60)])
        for n, future in enumerate(futures):
            assert numpy.array_equal(future.result(PATIENCE_S), -(array + n))


def test_large_items_obey_message_limit(served, monkeypatch):
    monkeypatch.setattr(remote_streams, "MESSAGE_BYTES_MAX", 2_000_000)
    for module in (remote_streams, stream_socket):
        monkeypatch.setattr(module, "UNACKNOWLEDGED_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(stream_socket, "MEMORY_SHARE_MAX", 0)
    with opened(served, "Python.Call", arguments=2, requires="python.functions") as stream:
        futures = stream.submit_many([("numpy:max", [numpy.full(100_000, float(n))]) for n in range(12)])
        assert [future.result(PATIENCE_S) for future in futures] == list(range(12))


def test_each_slot_gets_an_item_however_large(served, monkeypatch, tmp_path):
    monkeypatch.setattr(remote_streams, "UNACKNOWLEDGED_BYTES_MAX", 10)
    monkeypatch.setattr(stream_socket, "UNACKNOWLEDGED_BYTES_MAX", 10)
    with opened(served, "Mischief.WaitFor") as stream:
        waiting = stream.submit(str(tmp_path / "later"))
        while not waiting.running():
            time.sleep(0.01)
        stream.submit(str(tmp_path)).result(PATIENCE_S)
        (tmp_path / "later").touch()


def test_full_stream_cancels_immediately(served, monkeypatch, tmp_path):
    monkeypatch.setattr(stream_socket, "UNACKNOWLEDGED_BYTES_MAX", 10)
    monkeypatch.setattr(stream_socket, "MEMORY_SHARE_MAX", 0)
    stream = opened(served, "Mischief.WaitFor")
    for _ in range(2):
        stream.submit(str(tmp_path / "never"))
        time.sleep(0.3)
    stream.cancel()
    assert stream.wait(10)


def test_client_exceeding_window_is_dropped(served, monkeypatch, tmp_path):
    monkeypatch.setattr(stream_socket, "UNACKNOWLEDGED_BYTES_MAX", 1000)
    monkeypatch.setattr(stream_socket, "MEMORY_SHARE_MAX", 0)
    connection = job_client.open_connection(served.client)
    answer = job_client.send_request(connection, OpenStream(activity="Mischief.WaitFor"))
    assert isinstance(answer, Accepted) and answer.slots == 2
    header, _ = CODEC.encode([str(tmp_path / ("x/" * 300))] * 2)  # they never end: an outcome would make room
    connection.send(encode(Items(0, header)))
    connection.send(encode(Items(2, header)))
    with pytest.raises(ClosedError, match=r"without an outcome"):
        follow(connection)


def test_an_empty_stream_ends(served):
    connection = job_client.open_connection(served.client)
    assert isinstance(job_client.send_request(connection, OpenStream(activity="Mischief.Double")), Accepted)
    connection.send(encode(CloseStream()))
    assert job_client.receive_message(connection, PATIENCE_S) == StreamEnded()
    connection.close()


def test_a_stream_whose_client_is_gone_is_cancelled(served):
    connection = job_client.open_connection(served.client)
    job_client.send_request(connection, OpenStream(activity="Mischief.Double"))
    connection.close()
    limit = time.monotonic() + PATIENCE_S
    while served.ask(lambda engine: engine.leader_service.jobs):
        assert time.monotonic() < limit
        time.sleep(0.01)


def test_an_unknown_activity_is_refused(served):
    with pytest.raises(ValueError, match=r"no activity `Mischief\.Nothing`"):
        opened(served, "Mischief.Nothing")


def test_outcomes_are_split_into_bounded_messages(monkeypatch):
    monkeypatch.setattr(stream_socket, "OUTCOMES_BYTES", 1000)
    outcomes = [(0, b"x" * 900), (1, b"y" * 900), (2, TaskFault("raised", "no")), (3, object())]
    messages = stream_socket.outcomes_messages(outcomes, CODEC, 1)
    assert len(messages) > 2
    found = [job_client.decode_to_client(each) for each in messages]
    assert [number for each in found for number in each.numbers] == [0, 1, 2, 3]
    assert [each.failures[n].kind for each in found for n in each.failures] == ["raised", "unencodable"]


# --- the executor on that peer -----------------------------------------------------------------------------------


def test_the_executor_uses_the_running_peer_for_any_function(served):
    with meshwit.Executor() as executor:
        assert not executor.here
        assert executor.submit(importable.double, 4).result(PATIENCE_S) == 8
        assert executor.submit(importable.joined, "a", "b", between="-").result(PATIENCE_S) == "a-b"
        error = executor.submit(importable.broken, 5).exception(PATIENCE_S)
        assert isinstance(error, ZeroDivisionError) and "in broken" in error.__notes__[0]
    assert list(meshwit.map(importable.double, range(200))) == [2 * x for x in range(200)]


def asked_by_another(served, activity, arguments, item, **asked):
    """The failure of a call that comes from no program of this user."""
    with remote_streams.open_stream(
        served.client, OpenStream(activity=activity, arguments=arguments, **asked), CODEC
    ) as stream:
        return stream.submit(item).exception(PATIENCE_S)


def test_functions_of_other_packages_are_refused_to_others(served):
    error = asked_by_another(served, "Python.Call", 2, ("time:gmtime", [0]))
    assert isinstance(error, TaskError)
    assert "does not allow the functions of time" in str(error) and "--functions time" in str(error)


def test_other_owners_need_permission_for_pickles(served):
    error = asked_by_another(served, "Python.CallPickled", 2, (b"", []))
    assert isinstance(error, StreamEndedError) and "python.pickle" in str(error)


def test_late_calls_fail_with_stream_error(served):
    with opened(served, "Python.CallPickled", arguments=2) as stream:
        first, second = (stream.submit((b"", [])).exception(PATIENCE_S) for _ in range(2))
        assert stream.has_ended
    assert "python.pickle" in str(first) and str(second) == str(first)
    with pytest.raises(RuntimeError, match="closed"):
        stream.submit((b"", []))


def test_caller_is_listed_as_one_job(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with ServedEngine(Path(tmp_path), REGISTRY) as served:
        monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
        monkeypatch.setattr("sys.argv", ["/home/ann/photos.py"])
        with meshwit.Executor() as executor:
            assert list(executor.map(importable.double, range(10))) == list(range(0, 20, 2))
            assert executor.submit(lambda x: x, 3).result(PATIENCE_S) == 3
        (job,) = served.client.jobs()
        assert (job.name, job.state, job.done, job.total) == ("photos.py", "completed", 11, 11)
        assert sum(job.peers.values()) == 11
        with meshwit.Executor() as executor:
            assert executor.submit(importable.broken, 5).exception(PATIENCE_S)
        attached = meshwit.attach(job.id)
        assert "went to the program itself" in attached.result(PATIENCE_S).trace[0]
        first, *reported, last = attached.events()
        assert first.job == "photos.py" and isinstance(last, Completed)
        (failed,) = (each for each in reported if isinstance(each, ItemFailed | Completed))
        assert "cannot divide 5" in failed.failure.message


def test_allowed_pickles_are_accepted(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with ServedEngine(Path(tmp_path), REGISTRY, allow_pickle=True):
        monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
        with meshwit.Executor() as executor:
            future = executor.submit(importable.Point.moved, importable.Point(2), 3)
            assert future.result(PATIENCE_S) == importable.Point(5)


def test_script_calls_only_allowed_functions(served):
    call = 'Job:Main() {{ Object:x = Python.Call("{}", [3]); Return(x); }}'
    submitted = [
        job_client.start_job(
            served.client,
            job_client.make_first_message(
                job_client.Submit, text=call.format(name), filename="s.wit", job="Main", arguments=[], codec=CODEC
            ),
            CODEC,
        )
        for name in ("tests.importable:double", "time:gmtime", "tests.importable:borrowed")
    ]
    good, foreign, borrowed = [job.wait(PATIENCE_S) for job in submitted]
    assert good.returned == [6]
    assert "does not allow the functions of time" in foreign.error.message
    assert "not in a package that this device allows" in borrowed.error.message


def test_a_peer_stops_cleanly_while_clients_are_leaving(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with ServedEngine(tmp_path, REGISTRY) as served:
        connections = [job_client.open_connection(served.client) for _ in range(4)]
        for connection in connections:
            job_client.send_request(connection, OpenStream(activity="Mischief.Double"))
            connection._connection.socket.sendall(b"\x88\x82\0\0\0\0\x03\xe8")  # a goodbye, without awaiting the answer
