"""A resumed job does again what failed and what rests on it, and nothing else."""

import asyncio
import time
from collections import Counter
from pathlib import Path

import pytest

from meshwit import events
from meshwit.lang.runtime.job_tasks import FALLBACK_CODE
from meshwit.model.ids import peer_id
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.engine import JobEngine, PeerSettings
from tests.peer.worker.small_engines import WatchedJob, registry, until

pytestmark = pytest.mark.processes

SKIP = 'ProcessingOptions(OnError: "Skip")'


class Desk:
    """A peer with one job, which gets the paths `notes` and `missing` and may use the files beside them."""

    def __init__(self, folder: Path) -> None:
        self.work = folder / "work"
        self.work.mkdir()
        self.missing = self.work / "missing"
        self.reported: list[events.JobEvent] = []
        self._runner = asyncio.Runner()
        # With a second worker, the scheduler may duplicate a slow item, which would look like repeated work.
        self._engine = JobEngine(
            registry(), PeerSettings(workers=1, blobs=folder / "blobs", journal=folder / "profile"), peer_id(b"one")
        )
        self._runner.run(self._engine.__aenter__())
        self._job = ""

    def close(self) -> None:
        self._runner.run(self._engine.__aexit__(None, None, None))
        self._runner.close()

    def run(self, main: str, one: str = "Return(x);") -> Outcome:
        paths = "String:notes, String:missing"
        script = f"Job:Main({paths}) {{ {main} }}\nJob:One(Int:x, {paths}) {{ Trace(x); {one} }}"

        async def runs() -> Outcome:
            job = WatchedJob(self._engine, script, str(self.work / "notes"), str(self.missing), roots=(self.work,))
            self._job = job.job.id
            await job.ends()
            return await self._stored()

        return self._runner.run(runs())

    def resume(self, again: bool | None = None, items: set[int] | None = None) -> Outcome:
        async def resumes() -> Outcome:
            before = len(list(self._engine.leader_service.ended))
            await self._engine.replicated.resume(self._job, again, items)
            await until(lambda: len(list(self._engine.leader_service.ended)) > before, "it has ended again")
            self.reported.clear()
            self._engine.services.known_jobs.running(self._job).feed.watch(self.reported.append, 0)
            return await self._stored()

        return self._runner.run(resumes())

    async def _stored(self) -> Outcome:
        await until(lambda: not self._engine.replicated.replication._recorder.logs, "all of it is stored")
        return (await self._engine.replicated.outcome(self._job))[1]

    @property
    def noted(self) -> Counter[int]:
        return Counter(int(line.split()[0]) for line in (self.work / "notes").read_text().splitlines())


@pytest.fixture
def desk(tmp_path):
    made = Desk(tmp_path)
    yield made
    made.close()


CHAIN = (
    "Int:y = Lab.Fussy(x, notes, missing); Lab.Note(100 + x, notes, 0.0); Return(Lab.Note(200 + x, notes, 0.0) + y);"
)
RIGHT = [(200 + x) ** 2 + x * x for x in range(10, 20)]


@pytest.mark.parametrize("options", [f", {SKIP}", "", ", ProcessingOptions(Retries: 2)"])
def test_other_items_keep_all_their_calls(desk, options):
    desk.run(f"Return(Grid.ForEach(x in Int.Range(10, 20){options}) => One(x, notes, missing));", CHAIN)
    finished = [x for x in range(10, 20) if 200 + x in desk.noted]
    desk.missing.touch()
    assert desk.resume().returned == [RIGHT]
    if "Skip" in options:
        assert len(finished) == 9 and set(desk.noted.values()) == {1}
    assert {desk.noted[start + x] for x in [10, 11] for start in (0, 100, 200)} == {1}


@pytest.mark.long
def test_more_failures_than_concurrent_branches(desk):
    one = "Lab.Fussy(11 + x / 300, notes, missing); Return(Lab.Note(1000 + x, notes, 0.0));"
    desk.run(f"Return(Grid.ForEach(x in Int.Range(0, 320), {SKIP}) => One(x, notes, missing));", one)
    desk.missing.touch()
    assert desk.resume().returned == [[(1000 + x) ** 2 for x in range(320)]]
    assert {desk.noted[1000 + x] for x in range(320)} == {1}


def test_files_of_other_items_are_not_changed_again(desk):
    for x in range(10, 20):
        (desk.work / f"{x}.txt").write_text("a")
    one = 'String:name = x + ".txt"; Lab.Fussy(x, notes, missing); Files.WriteText(name, Files.ReadText(name) + "b");'
    desk.run(f"Grid.ForEach(x in Int.Range(10, 20), {SKIP}) => One(x, notes, missing);", f"{one} Return(x);")
    desk.missing.touch()
    assert desk.resume().state is JobState.COMPLETED
    assert {(desk.work / f"{x}.txt").read_text() for x in range(10, 20)} == {"ab"}


@pytest.mark.parametrize(
    "main",
    [
        f"Return(Grid.ForEach(x in [0, 1, 2, 3], {SKIP}) => One(x, notes, missing));",
        "Return(Grid.ForEach(x in [0, 1, 2, 3]) => One(x, notes, missing));",
        "Return(Transform.ForEach(x in [0, 1, 2, 3]) => One(x, notes, missing));",
    ],
    ids=["skipped", "failed", "in turn"],
)
def test_a_failed_item_reads_its_repaired_file(desk, main):
    for x, text in enumerate(["0", "one", "2", "three"]):
        (desk.work / f"{x}.txt").write_text(text)
    desk.run(main, 'Int:y = Int(Files.ReadText(x + ".txt")); Lab.Note(y, notes, 0.0); Return(y);')
    for x in (1, 3):
        (desk.work / f"{x}.txt").write_text(str(x))
    assert desk.resume().returned == [[0, 1, 2, 3]]
    assert desk.noted[0] == 1


def test_a_failed_item_keeps_its_work_if_its_file_is_the_same(desk):
    (desk.work / "in.txt").write_text("5")
    ended = desk.run('Lab.Note(Int(Files.ReadText("in.txt")), notes, 0.0); Return(Lab.Fussy(11, notes, missing));')
    assert ended.state is JobState.FAILED
    desk.missing.touch()
    assert desk.resume().returned == [121]
    assert desk.noted == {5: 1, 11: 1}


def test_item_bound_to_fail_again_is_not_run(desk):
    desk.run(f"Grid.ForEach(x in [1, 0], {SKIP}) => One(x, notes, missing);", "Return(2 / x);")
    with pytest.raises(PeerError, match="would fail as before"):
        desk.resume()


def test_failures_that_the_script_caught_stay(desk):
    desk.run(
        'String:mode = "plain"; Try { mode = Files.ReadText("mode.txt"); } Lab.Note(1, notes, 0.0); '
        f"Return(mode, Grid.ForEach(x in [10, 11], {SKIP}) => Lab.Fussy(x, notes, missing));"
    )
    desk.missing.touch()
    (desk.work / "mode.txt").write_text("fancy")
    assert desk.resume().returned == ["plain", [100, 121]]
    assert set(desk.noted.values()) == {1}


def test_all_branches_that_failed_run_again(desk):
    one = "Lab.Note(x, notes, 0.1 * (3 - x)); Return(Lab.Fussy(11, notes, missing + x));"
    desk.run("Return(Grid.ForEach(x in [0, 3]) => One(x, notes, missing));", one)
    for x in (0, 3):
        (desk.work / f"missing{x}").touch()
    assert desk.resume().returned == [[121, 121]]


def test_later_skips_are_reported_and_resumable(desk):
    one = (
        "Lab.Fussy(x, notes, missing); Lab.Note(0, notes, 0.2); "
        f'Return(Grid.ForEach(y in [12, 13, 11], {SKIP}) => Lab.Fussy(y, notes, missing + "2"));'
    )
    desk.run(f"Return(Grid.ForEach(x in [11, 10], {SKIP}) => One(x, notes, missing));", one)
    desk.missing.touch()
    assert desk.resume(items={0}).returned == [[[144, 169, None]] * 2]
    assert [each.failure.item for each in desk.reported if isinstance(each, events.ItemFailed)] == [2, 2]
    (desk.work / "missing2").touch()
    assert desk.resume().returned == [[[144, 169, 121]] * 2]
    assert desk.noted == {0: 2, 10: 1, 11: 3, 12: 2, 13: 2}


def test_at_most_once_activity_repeats_only_on_request(desk):
    one = "Lab.Fussy(x, notes, missing); Return(Lab.NoteOnce(100 + x, notes));"
    desk.run(f"Grid.ForEach(x in [11, 12], {SKIP}) => One(x, notes, missing); Lab.NoteOnce(7, notes);", one)
    desk.missing.touch()
    with pytest.raises(PeerError, match=r"already made: Lab\.NoteOnce"):
        desk.resume()
    desk.resume(again=True)
    assert desk.noted == {11: 1, 12: 1, 111: 1, 112: 1, 7: 2}


def test_checking_for_output_needs_no_permission(desk):
    desk.run(
        f"Grid.ForEach(x in [11], {SKIP}) => Lab.Fussy(x, notes, missing); "
        'If(!Files.Exists("out.txt")) { Files.WriteText("out.txt", "x"); }'
    )
    desk.missing.touch()
    assert desk.resume().state is JobState.COMPLETED


def test_copy_of_damaged_file_is_not_reused(desk):
    (desk.work / "1.txt").write_text("cut")
    one = 'Files.Copy(x + ".txt", "archive/"); Return(Int(Files.ReadText(x + ".txt")));'
    desk.run("Return(Grid.ForEach(x in [1]) => One(x, notes, missing));", one)
    (desk.work / "1.txt").write_text("1")
    assert '"archive/1.txt" already' in desk.resume().error.message
    (desk.work / "archive" / "1.txt").unlink()
    assert desk.resume().returned == [[1]]
    assert (desk.work / "archive" / "1.txt").read_text() == "1"


def test_changed_files_that_are_not_read_again_are_named(desk):
    for name in ("good", "bad", "list"):
        (desk.work / name).write_text("x" if name == "bad" else "1")
    desk.run(f'Files.ReadText("list"); Grid.ForEach(p in ["good", "bad"], {SKIP}) => Int(Files.ReadText(p));')
    for name in ("bad", "list"):
        (desk.work / name).write_text("2")
    desk.resume()
    warnings = [each.message for each in desk.reported if isinstance(each, events.WarningFound)]
    assert warnings == ['"list" has changed since it was read; the earlier content is used']


@pytest.mark.parametrize("task", ["Lab.Fussy", "One"])
def test_resume_supplies_missing_skipped_item(desk, task):
    main = f"IntCollection:ys = Grid.ForEach(x in [10, 11], {SKIP}) => {task}(x, notes, missing); Return(ys[1] + 1);"
    assert desk.run(main, "Return(Lab.Fussy(x, notes, missing));").state is JobState.FAILED
    desk.missing.touch()
    assert desk.resume().returned == [122]


SKIPPING = f"IntCollection:ys = Grid.ForEach(x in [10, 11], {SKIP}) => Lab.Fussy(x, notes, missing);"


@pytest.mark.parametrize(
    "use", ["Return(x + 1);", "Bool:b = NULL; If (x != NULL) { b = true; } Return(Transform.Filter(y in [x]) => b);"]
)
def test_a_task_that_failed_on_a_skipped_item_gets_it(desk, use):
    main = SKIPPING + "Return(Grid.ForEach(y in ys) => One(y, notes, missing));"
    assert "NULL" in desk.run(main, use).error.message
    desk.missing.touch()
    assert desk.resume().state is JobState.COMPLETED


def test_a_failure_that_only_mentions_null_keeps_the_skipped_items(desk):
    assert "NULL" in desk.run(SKIPPING + 'Files.ReadText("NULL"); Return(ys);').error.message
    desk.missing.touch()
    (desk.work / "NULL").touch()
    assert desk.resume().returned == [[100, None]]


FUSSY = f"Grid.ForEach(x in [11], {SKIP}) => Lab.Fussy(x, notes, missing);"


@pytest.mark.parametrize(
    ("main", "named"),
    [
        (f"Grid.ForEach(x in [1], {SKIP}) => Lab.Fussy(10 + Lab.NoteOnce(x, notes), notes, missing);", "NoteOnce"),
        (FUSSY + "Try { Grid.ForEach(x in [1, 0]) => Int(6 / Lab.NoteOnce(x, notes)); }", "NoteOnce"),
        (FUSSY + 'Lab.Note(1, notes, 0.0); Files.WriteText("notes", Files.ReadText(notes) + "2 2");', ": notes"),
    ],
    ids=["skipped item", "failed step", "two names"],
)
def test_work_that_must_not_be_repeated_is_found(desk, main, named):
    desk.run(main)
    with pytest.raises(PeerError, match=named):
        desk.resume()


@pytest.mark.parametrize(
    "one",
    [
        'String:t = Files.ReadText("a.txt"); Files.WriteText("a.txt", Text.Trim(t)); Return(Int(t));',
        'String:t = Files.ReadText("a.txt"); Grid.ForEach(y in [1]) => Lab.Note(y, notes, 0.0); Return(Int(t));',
        'String:t = Files.ReadText("a.txt"); Int:y; Parallel.Invoke() { y = Int(t); Trace(t); } Return(y);',
        'Int:y = 0; If(Files.Exists("b.txt")) { y = 1; } Return(1 / y);',
    ],
    ids=["written", "step", "block", "exists"],
)
def test_a_repair_is_seen_wherever_the_item_looked(desk, one):
    (desk.work / "a.txt").write_text("x")
    desk.run(f"Return(Grid.ForEach(x in [1], {SKIP}) => One(x, notes, missing));", one)
    time.sleep(0.02)  # the clock of files is coarse
    for name in ("a.txt", "b.txt"):
        (desk.work / name).write_text("1")
    assert desk.resume(again=True).returned == [[1]]


def test_reads_of_computed_paths_are_known_after_two_resumes(desk):
    (desk.work / "a").write_text("1")
    one = 'If(x == 11) { Lab.Fussy(x, notes, missing); } Else { Pause(200); Grid.ForEach(p in ["A"]) => READ; }'
    one = one.replace("READ", "Files.ReadText(Text.Lower(p))")
    desk.run(f"Grid.ForEach(x in [11, 1], {SKIP}) => One(x, notes, missing);", one)
    desk.resume()
    (desk.work / "a").write_text("2")
    desk.resume()
    warnings = (each for each in desk.reported if isinstance(each, events.WarningFound))
    assert [each.message[:15] for each in warnings if each.code != FALLBACK_CODE] == ['"a" has changed']
