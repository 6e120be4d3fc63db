"""A job's history remains available after it ends and its leader restarts."""

import shutil
import time
from pathlib import Path

import msgspec
import pytest

from meshwit import events
from meshwit.client.connection.control_client import ControlClient
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.jobs import thumbnails
from meshwit.peer.replication import replication_service
from meshwit.peer.replication.records import Content, EndRecord, JobSpec
from meshwit.peer.replication.store import history_store
from meshwit.peer.replication.store.history_store import DAYS, FILE, HistoryStore
from meshwit.peer.replication.store.job_store import JobStore
from meshwit.plugins.discovery import installed
from tests.peer.control.test_access import request
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

SCRIPT = """Job:Main()
{
    Trace("before");
    ProcessingOptions:options = ProcessingOptions("Adaptive", OnError: "Skip");
    IntCollection:parts = Grid.ForEach(x in Int.Range(0, 4), options) => Int.Divide(12, x);
}
"""


def read_history(client: ControlClient, job: str) -> tuple[list[str], list[int | None], list[tuple[str, int]]]:
    """Traced texts, failed items, and the count of items by device in the timeline."""
    found = [event for event in client.job_events(job) if event is not None]
    traced = [event.text for event in found if isinstance(event, events.Traced)]
    failed = [event.failure.item for event in found if isinstance(event, events.ItemFailed)]
    view = client._post(f"jobs/{job}/timeline", {}, dict)
    bars = [(view["lanes"][bar[0]]["peer"], bar[5]) for bar in view["bars"]]
    return traced, failed, sorted(bars)


def test_events_and_timeline_outlive_the_peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    settings = {"blobs": tmp_path / "blobs", "journal": tmp_path}
    with ServedEngine(tmp_path, installed(), **settings) as served:
        job = served.client._post("start", {"text": SCRIPT}, str)
        served.client._get(f"jobs/{job}/results", dict, 60)
        at_its_end = read_history(served.client, job)
    with ServedEngine(tmp_path, installed(), **settings) as served:
        assert read_history(served.client, job) == at_its_end

    traced, failed, bars = at_its_end
    assert traced == ["before"] and 0 in failed and sum(count for _, count in bars) >= 4


def test_a_long_history_arrives_in_one_stream(tmp_path: Path) -> None:
    script = 'Job:Main() { Int:n = 0; While(n < 1000) { Trace("" + n); n = n + 1; } }'
    with ServedEngine(tmp_path, installed(), blobs=tmp_path / "blobs", journal=tmp_path) as served:
        job = served.client._post("start", {"text": script}, str)
        served.client._get(f"jobs/{job}/results", dict, 60)
        assert read_history(served.client, job)[0] == [str(number) for number in range(1000)]


def test_a_job_is_remembered_when_its_results_are_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    settings = {"blobs": tmp_path / "blobs", "journal": tmp_path}
    with ServedEngine(tmp_path, installed(), **settings) as served:
        job = served.client._post("start", {"text": SCRIPT, "filename": "old.wit"}, str)
        served.client._get(f"jobs/{job}/results", dict, 60)
        at_its_end, (listed,) = read_history(served.client, job), served.client.jobs()
    store = JobStore(tmp_path)
    assert store.expire(time.time() + 2 * 86_400) == [job]
    store.close()

    with ServedEngine(tmp_path, installed(), **settings) as served:
        assert read_history(served.client, job) == at_its_end
        (view,) = served.client.jobs()
        assert (view.id, view.state, view.file, view.done) == (job, "completed", "old.wit", listed.done)
        results = served.client._get(f"jobs/{job}/results", dict, 60)
        assert results["script"]["text"] == SCRIPT
        assert results["results"] == [] and "no longer kept" in results["trace"][0]


def test_a_running_peer_drops_an_expired_job_before_its_next_size_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(replication_service, "EXPIRE_EVERY_S", 0.05)
    monkeypatch.setattr(replication_service, "SIZE_CHECK_ROUNDS", 10**9)
    with ServedEngine(tmp_path, installed(), blobs=tmp_path / "blobs", journal=tmp_path) as served:
        job = served.client._post("start", {"text": SCRIPT}, str)
        served.client._get(f"jobs/{job}/results", dict, 60)
        assert served.engine.replicated is not None
        replication = served.engine.replicated.replication
        assert job in replication.stored_jobs.specs
        monkeypatch.setattr(replication, "_wall", lambda: time.time() + 2 * 86_400)
        until = time.monotonic() + 60
        while job in replication.stored_jobs.specs:
            assert time.monotonic() < until, "the job was kept"
            time.sleep(0.05)


def test_thumbnails_outlive_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(thumbnails, "KEPT_MAX", 3)
    settings = {"blobs": tmp_path / "blobs", "journal": tmp_path}
    script = """Job:Main()
{
    ImageCollection:tiles = ForEach(x in Int.Range(0, 6)) => Image.Color(900, 600, Color(40 * x, 0, 0));
    String:name = "a text";
}"""
    with ServedEngine(tmp_path, installed(), **settings) as served:
        job = served.client._post("start", {"text": script}, str)
        tiles = next(each for each in served.client._get(f"jobs/{job}/results", dict, 60)["results"] if each["files"])
        until = time.monotonic() + 60
        while not kept(tmp_path, job):
            assert time.monotonic() < until, "no picture was kept"
            time.sleep(0.1)
    store = JobStore(tmp_path)
    assert store.expire(time.time() + 2 * 86_400) == [job]
    store.close()
    shutil.rmtree(tmp_path / "blobs")

    with ServedEngine(tmp_path, installed(), **settings) as served:
        (shown,) = served.client._get(f"jobs/{job}/results", dict, 60)["results"]
        assert (shown["name"], shown["count"]) == ("tiles", 6)
        assert [file["place"] for file in shown["files"]] == [0, 2, 4]
        token = f"Bearer {served.client.runtime.token}"
        for file in shown["files"]:
            assert file == tiles["files"][file["place"]]
            for query in ("&preview=true", ""):  # the large one is gone, and the small one stands in
                address = f"/v1/files/{file['hash']}?size={file['size']}&type=image/png{query}"
                status, headers, data = request(served.client, "GET", address, Authorization=token)
                assert (status, headers["content-type"]) == (200, "image/webp") and 0 < len(data) <= 20_000
        status, _, _ = request(served.client, "GET", f"{address}&save=true", Authorization=token)
        assert status == 409
        for wrong in ("..", "0" * 63, "A" * 64):
            address = f"/v1/files/{wrong}?size=3&type=image/png"
            assert request(served.client, "GET", address, Authorization=token)[0] in (404, 409)


def kept(folder: Path, job: str) -> bool:
    past = HistoryStore(folder)
    past.open(time.time())
    try:
        return bool(past.results(job))
    except LookupError:
        return False
    finally:
        past.close()


def spec(id: str, text: str = "") -> JobSpec:
    return JobSpec(
        id=id,
        text=text,
        filename="a.wit",
        name="Main",
        arguments=Content(b"", [], []),
        submitter=PeerId("me"),
        submitter_name="den",
        started_at=0.0,
    )


def test_oldest_jobs_are_evicted_first(tmp_path: Path) -> None:
    past = HistoryStore(tmp_path, bytes_max=250_000)
    past.open(0.0)
    day = 86_400.0
    for number in range(5):
        past.add(spec(f"job{number}", 100_000 * "x"), EndRecord(JobState.COMPLETED, number * day), number * day)
    assert [each.spec.id for each in past.listed] == ["job3", "job4"]
    past.close()
    past.open((DAYS + 3.5) * day)
    assert [each.spec.id for each in past.listed] == ["job4"]
    assert len(past.find("job4").spec.text) == 100_000
    with pytest.raises(LookupError):
        past.find("job3")
    past.close()


def test_jobs_are_loaded_on_demand(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_store, "LISTED_MAX", 3)
    past = HistoryStore(tmp_path)
    past.open(0.0)
    for number in range(7):
        named = msgspec.structs.replace(spec(f"a{number}b"), name="Other" if number == 1 else "Main")
        past.add(named, EndRecord(JobState.COMPLETED, number), number)
    for _ in range(2):
        assert [each.spec.id for each in past.listed] == ["a4b", "a5b", "a6b"]
        assert [each.spec.id for each in past.search("a0")] == ["a0b"]
        assert [each.spec.id for each in past.search("OTHER")] == ["a1b"]
        assert len(past.search("Main")) == 3 and past.search("*") == past.search("[") == []
        past.close()
        past.open(10.0)
    past.close()


def test_corrupt_file_loses_only_history(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(b"no database" * 1000)
    past = HistoryStore(tmp_path)
    past.open(0.0)
    past.add(spec("new"), EndRecord(JobState.FAILED, 1.0), 1.0)
    assert [each.spec.id for each in past.listed] == ["new"] and past.find("new").state is JobState.FAILED
    past.close()
