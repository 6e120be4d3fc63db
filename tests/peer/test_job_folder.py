"""A job's files follow its tasks to a peer that has no access to its folder."""

import asyncio
import json

import pytest
from PIL import ExifTags, Image

from meshwit import events
from meshwit.peer.leader.file_sending import SMALL_BYTES_MAX
from meshwit.peer.protocol.tasks import AssignBatch, OpenStep, TaskResults, span
from tests.peer.worker.small_engines import Stranger, WatchedJob, small_mesh, until

pytestmark = pytest.mark.processes

THERE = """ProcessingOptions(Requires: "peer == 'e1'")"""
SKIP_THERE = """ProcessingOptions(Requires: "peer == 'e1'", OnError: "Skip")"""
COUNT = "Text.WordFrequencies(Files.ReadText(p))"


@pytest.fixture(scope="module")
def running_mesh(tmp_path_factory):
    with asyncio.Runner() as runner:
        context = small_mesh(2, tmp_path_factory.mktemp("mesh"), kept=True)
        yield runner, runner.run(context.__aenter__())
        runner.run(context.__aexit__(None, None, None))


@pytest.fixture
def run(running_mesh, tmp_path):
    runner, mesh = running_mesh

    async def main(value, before):
        job = WatchedJob(mesh.engines[0], f"Job:Main() {{ {before} Return({value}); }}", roots=(tmp_path,))
        return job, await job.ends()

    return lambda value, before="": runner.run(main(value, before))


def failures(job):
    return [each.failure for each in job.seen if isinstance(each, events.ItemFailed) and not each.retried]


def test_small_large_and_shared_files_arrive(run, tmp_path):
    for name, text in {"a.txt": "one", "b ä.txt": "two " * SMALL_BYTES_MAX, "end": " end"}.items():
        (tmp_path / name).write_text(text)
    job, outcome = run(
        f'Grid.ForEach(p in Files.Glob("*.txt"), {THERE}) => Text.WordFrequencies(Files.ReadText(p) + '
        'Files.ReadText("end"))'
    )
    assert outcome.returned == [[[("end", 1), ("one", 1)], [("two", SMALL_BYTES_MAX), ("end", 1)]]]
    assert job.peers == {"e1": 2}


def test_tables_are_parsed_where_they_are_sent(run, tmp_path):
    (tmp_path / "t.csv").write_text("a,b\n1,2\n")
    assert run(f'Grid.ForEach(p in ["t.csv"], {THERE}) => Table.Read(p)')[1].returned == [[[{"a": 1, "b": 2}]]]


def test_missing_and_forbidden_files_fail_their_items(run, tmp_path):
    (tmp_path / "a").write_text("a")
    (tmp_path.parent / "secret").write_text("secret")
    job, outcome = run(f'Grid.ForEach(p in ["a", "gone", "../secret"], {SKIP_THERE}) => {COUNT}')
    assert outcome.returned == [[[("a", 1)], None, None]]
    messages = {each.item: each.message for each in failures(job)}
    assert 'no file "gone"' in messages[1] and "outside the folders" in messages[2]


def test_only_successful_items_write_files(run, tmp_path):
    for name in ("a", "b", "b.out", "c"):
        (tmp_path / name).write_text(name)
    (tmp_path / "c.out").mkdir()
    job, outcome = run(
        f'Grid.ForEach(p in ["a", "b", "c", "d"], {SKIP_THERE}) => Files.WriteText(p + ".out", '
        "Text.Upper(Files.ReadText(p)))"
    )
    assert outcome.returned == [["a.out", "b.out", None, None]]
    assert {each.name: each.read_text() for each in tmp_path.glob("*.out") if each.is_file()} == {
        "a.out": "A",
        "b.out": "B",
    }
    assert job.peers == {"e1": 4}
    assert "file-replaced" in repr(job.seen)


def test_images_are_saved_by_their_tasks_and_spare_originals(run, tmp_path):
    exif = Image.Exif()
    exif[ExifTags.Base.Make], exif[ExifTags.Base.Model] = "Canon", "EOS"
    (tmp_path / "t").mkdir()
    for name in ("a.jpg", "b.jpg", "t/b.jpg"):
        Image.new("RGB", (80, 40), "red").save(tmp_path / name, exif=exif)
    Image.new("RGB", (80, 40)).save(tmp_path / "c.odd", "PNG")
    save = 'Image.Save(Image.Thumbnail(Image.Open(p), 20), "t/" + Files.Name(p), 70)'
    job, _ = run("1", f'Grid.ForEach(p in ["a.jpg", "b.jpg", "c.odd"], {SKIP_THERE}) => {save};')
    assert job.peers["e1"] >= 2
    assert [failure.item for failure in failures(job)] == [2]
    for name in ("a.jpg", "b.jpg"):
        with Image.open(tmp_path / "t" / name) as saved:
            assert (saved.format, saved.size, saved.getexif()[ExifTags.Base.Make]) == ("JPEG", (20, 10), "Canon")
    assert (tmp_path / "t/b.jpg_original").read_bytes() == (tmp_path / "b.jpg").read_bytes()


def test_tables_are_written_by_their_tasks(run, tmp_path):
    (tmp_path / "t.csv").write_text("a,b\n1,2.5\n")
    names = ["o.csv", "o.json", "o.xlsx"]
    write = 'Table.Write(p, Table.Read("t.csv"), separator: ";", decimal: ",", plain: true)'
    job, outcome = run(f"Grid.ForEach(p in {json.dumps(names)}, {THERE}) => {write}")
    assert (outcome.returned, job.peers) == ([names], {"e1": 3})
    assert (tmp_path / "o.csv").read_text().splitlines() == ["a;b", "1;2,5"]
    assert json.loads((tmp_path / "o.json").read_text()) == [{"a": 1, "b": 2.5}]
    assert run('Table.Read("o.xlsx")')[1].returned == [[{"a": 1, "b": 2.5}]]


def test_videos_are_saved_by_their_tasks(run, tmp_path):
    Image.new("RGB", (32, 32)).save(tmp_path / "a.png")
    save = 'Video.Save(Video.Compose([Image.Open("a.png")]), p)'
    job, _ = run("1", f'Grid.ForEach(p in ["a.mp4", "b.mp4"], {THERE}) => {save};')
    assert job.peers == {"e1": 2}
    assert (tmp_path / "b.mp4").read_bytes()[4:8] == b"ftyp"


def test_a_sum_names_an_unreadable_file_and_resumes_with_it(run, running_mesh, tmp_path):
    words = " ".join(f"w{number}" for number in range(1000))
    for number in range(300):
        (tmp_path / f"{number}.txt").write_text(f"the the {words}")
    (tmp_path / "77.txt").write_bytes(b"the \xff")
    job, outcome = run(f'Grid.Sum(p in Files.Glob("*.txt"), {THERE}) => {COUNT}')
    assert "77.txt" in outcome.error.message and not outcome.partial and not failures(job)

    job, outcome = run(f'Grid.Sum(p in Files.Glob("*.txt"), {SKIP_THERE}) => {COUNT}')
    assert outcome.returned[0][:2] == [("the", 598), ("w0", 299)]
    assert ["77.txt" in each.item_text for each in failures(job)] == [True]
    assert [each.total for each in job.seen if isinstance(each, events.StepStarted)] == [300, 1]

    async def resume(engine):
        await until(lambda: job.job.released, "it is stored")
        await engine.replicated.resume(job.job.id, None)
        again = await until(lambda: engine.services.known_jobs.running(job.job.id), "it runs")
        await again.ended.wait()
        assert '77.txt" has changed' not in repr(again.feed.log.after(0))
        return engine.leader_service.outcome(again)

    (tmp_path / "77.txt").write_text("the")
    (tmp_path / "0.txt").unlink()  # finished groups are not read again
    runner, mesh = running_mesh
    assert runner.run(resume(mesh.engines[0])).returned[0][0] == ("the", 599)


def test_attack_a_leader_reads_no_file_of_its_worker(running_mesh, tmp_path):
    (tmp_path / "secret").write_text("secret")
    path = str(tmp_path / "secret")
    read = ["invoke", "Files.ReadText", 0, [["constant", path, "String"], ["constant", "utf-8", "String"]], "String"]

    async def main(engine):
        stranger = Stranger(engine)
        for step, (has_files, item) in enumerate([(True, [0, {}]), (True, [0, None]), (False, 0)], 1):
            header, _ = engine.codec.encode({"task": ["wrapped", read, has_files, None], "captured": []})
            stranger.send(OpenStep(step, "job", header, roots=[str(tmp_path)]))
            stranger.send(AssignBatch(step, 0, span([0]), engine.codec.encode([item])[0]))
            assert (await stranger.receive(TaskResults)).message.failures[0].type == "PermissionError"
        stranger.leave()

    runner, mesh = running_mesh
    runner.run(main(mesh.engines[1]))
