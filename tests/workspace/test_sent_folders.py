"""A folder is sent ahead, changed elsewhere and delivered."""

import os
import random
import shutil

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.files.file_authors import Author
from meshwit.files.received_files import UnsentPathError
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.patterns import matching_files
from meshwit.workspace.ahead.change_delivery import FolderArrival, export_changes
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState, RecordedRun
from meshwit.workspace.ahead.manifest import FolderManifest, ManifestSurvey, store_manifest
from meshwit.workspace.ahead.stand_in import lay_out
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.entries import EntryKind, PathEntry

NAMES = ["a", "b", "c", "sub/d", "sub/e", "new/deep/f"]


class Job:
    def __init__(self, base):
        self.base, self.home, self.store = base, base / "home", BlobStore(base / "blobs")
        self.home.mkdir()

    def send(self, *named, room=10**9):
        described = FolderManifest(os.fsencode(self.home.as_posix()), list(named))
        self.survey = ManifestSurvey(described, self.store, [], room)
        self.first = ChangeSet(base=store_manifest(self.survey.take(), self.store))
        return lay_out(self.fold([]), self.base / "away", self.store, with_software=False).folder

    def fold(self, sets):
        state = FolderState(self.store)
        for change_set in (self.first, *sets):
            state.add(change_set)
        return state

    def deliver(self, sets):
        log = ChangeLog(self.base / "home.log", self.home, self.store)
        destination = Destination(self.home, self.store, "job")
        arrival = FolderArrival(log, destination, self.store, lambda _: None, Author("job", 0), may_reject=True)
        for change_set in (self.first, *sets):
            arrival.add(change_set)


@pytest.fixture
def job(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "state"))
    return Job(tmp_path.resolve())


def write(file, data):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)


def read_all(folder):
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def append(run, text):
    return ChangeSet(changes={b"log": PathEntry(EntryKind.APPENDED, text, 0o644)}, run=RecordedRun(b"%d" % run, run))


@pytest.mark.parametrize("seed", range(8))
def test_any_delivery_batching_matches_stand_in(job, seed):
    chance = random.Random(seed)
    for name in NAMES[:4]:
        write(job.home / name, chance.randbytes(chance.choice([0, 10, 300_000])))
    before, away = read_all(job.home), job.send()
    assert read_all(away) == before
    log = ChangeLog(job.base / "away.log", away, job.store)
    for _ in range(12):
        name, other = chance.sample(NAMES, 2)
        if not (away / name).exists() or chance.random() < 0.4:
            write(away / name, chance.randbytes(chance.choice([0, 10, 10_000])))
        elif chance.random() < 0.5:
            write(away / other, b"")
            (away / name).replace(away / other)
        else:
            (away / name).unlink()
        log.capture([name.encode(), other.encode()])
    sets = [logged.change_set for logged in LogReader(log.file).read()]
    for count in (chance.randrange(12), chance.randrange(12), 12, 12):
        job.deliver(sets[:count])
    assert read_all(job.home) == (expected := read_all(away))
    (out := job.base / "out").mkdir()
    assert export_changes(job.fold(sets), out, Destination(out, job.store, "job"), job.store, lambda _: None) == []
    assert expected.items() - before.items() <= read_all(out).items() <= expected.items()


def test_a_run_that_two_leaders_made_is_appended_once(job):
    write(job.home / "log", b"old\n")
    job.send()
    job.deliver([append(1, b"one\n")])
    with (job.base / "home.log").open("ab") as torn:
        torn.write(b"\x40\0\0\0half an entry")
    for _ in range(2):
        job.deliver([append(2, b"two\n"), append(1, b"one\n")])
    assert read_all(job.home) == {"log": b"old\none\ntwo\n"}


def test_delivery_waits_for_a_missing_folder(job):
    job.send()
    shutil.move(job.home, job.base / "unplugged")
    with pytest.raises(FileNotFoundError):
        job.deliver([append(1, b"one\n")])
    shutil.move(job.base / "unplugged", job.home)
    job.deliver([append(1, b"one\n")])
    assert read_all(job.home) == {"log": b"one\n"}


def test_unsent_file_is_unknown_not_absent(job):
    for name, size in {"in/small": 10, "in/large": 5000, ".env": 1, "raw/x": 1}.items():
        write(job.home / name, bytes(size))
    write(job.home / ".meshwitignore", b"raw/\n")
    context = Context(job.store, [job.send(b"in/*", room=1000)], job.base)
    assert job.survey.left_out == {b"in/large": 5000}
    assert matching_files(context, "in/*") == ["in/large", "in/small"]
    assert context.resolve("in/small").read_bytes() == bytes(10) and not context.resolve("in/other").exists()
    for path in ("in/large", ".env", "raw/x", "raw/y", "../beside", str(job.home / "in/small")):
        with pytest.raises(UnsentPathError):
            context.resolve(path)
    with pytest.raises(UnsentPathError, match="raw"):
        matching_files(context, "**/x")


@pytest.mark.parametrize(
    ("rule", "named", "is_missed"),
    [(b"raw/", b"raw", True), (b"raw", b"raw/", True), (b"raw/", b"raw/*", True), (b".*", b".", False)],
)
def test_ignored_input_is_reported(job, rule, named, is_missed):
    write(job.home / "raw/x", b"x")
    write(job.home / ".meshwitignore", rule)
    job.send(named)
    assert bool(job.survey.describe_unsent()) == is_missed


def put(path, text):
    return ChangeSet(changes={path: PathEntry(EntryKind.FILE, text, 0o644)})


def test_an_edit_survives_an_append_and_a_rewrite(job):
    write(job.home / "log", b"old\n")
    job.send()
    write(job.home / "log", b"edited\n")
    job.deliver([append(1, b"one\n"), put(b"log", b"new\n")])
    assert read_all(job.home) == {"log": b"edited\none\n", "log.conflict-job": b"new\n"}


def test_later_changes_follow_a_file_to_its_other_name(job):
    job.send()
    write(job.home / "log", b"mine\n")
    sets = [put(b"log", b"first\n"), put(b"log", b"second\n"), append(1, b"third\n")]
    for count in (1, 3):
        job.deliver(sets[:count])
    assert read_all(job.home) == {"log": b"mine\n", "log.conflict-job": b"second\nthird\n"}


def test_a_file_in_place_of_a_folder_blocks_nothing(job):
    job.send()
    write(job.home / "out", b"mine")
    write(job.home / "c" / "d", b"mine")
    job.deliver([put(b"out/a", b"a"), put(b"out/deep/b", b"b"), put(b"c", b"c")])
    delivered = {"out.conflict-job/a": b"a", "out.conflict-job/deep/b": b"b", "c.conflict-job": b"c"}
    assert read_all(job.home) == {"out": b"mine", "c/d": b"mine"} | delivered


@pytest.mark.parametrize("is_in_manifest", [True, False])
def test_an_append_during_the_survey_counts_once(job, is_in_manifest):
    write(job.home / "log", b"old\nnew\n" if is_in_manifest else b"old\n")
    job.send()
    write(job.home / "log", b"old\nnew\n")
    log = ChangeLog(job.base / "home.log", job.home, job.store)
    log.append(LoggedSet(ChangeSet(changes={b"log": PathEntry(EntryKind.APPENDED, b"new\n")})))
    log.recapture(skipped=b"")
    state = job.fold(logged.change_set for logged in LogReader(log.file).read())
    assert b"".join(state.find(b"log").parts) == b"old\nnew\n"


@pytest.mark.parametrize("changed", [b"out", b"out/raw", b"out/raw/x", b"out/a.key"])
def test_late_capture_omits_ignored_files(job, changed):
    write(job.home / ".meshwitignore", b"raw/\n*.key\n")
    write(job.home / "out/raw/x", b"secret")
    write(job.home / "out/a.key", b"secret")
    write(job.home / "out/result", b"public")
    log = ChangeLog(job.base / "home.log", job.home, job.store, may_omit=True)
    log.append(LoggedSet(ChangeSet(changes=dict.fromkeys([changed, b"out/result"], PathEntry(EntryKind.APPENDED)))))
    log.recapture(skipped=b"")
    assert b"public" in log.file.read_bytes()
    assert b"secret" not in log.file.read_bytes()


@pytest.mark.parametrize(("named", "is_missed"), [(b"in", True), (b"in/b", True), (b"in/a", False)])
@pytest.mark.parametrize("disturb", [os.remove, lambda file: write(file, b"longer")], ids=["unreadable", "changing"])
def test_input_that_could_not_be_read_is_reported(job, disturb, named, is_missed):
    write(job.home / "in/a", b"a")
    write(job.home / "in/b", b"bb")
    survey = ManifestSurvey(FolderManifest(os.fsencode(job.home.as_posix()), [b"in/a", named]), job.store, [], 100)
    manifest = survey.take(lambda done, _: disturb(job.home / "in/b") if done == 1 else None)
    assert manifest.entries[b"in/b"].kind is EntryKind.OMITTED
    assert ("in/b" in survey.describe_unsent()) == is_missed


@pytest.mark.parametrize("is_by_job", [True, False])
@pytest.mark.parametrize("content", [None, b"old\nnew\n"], ids=["removed", "extended"])
def test_input_that_the_job_changes_during_the_survey_goes_with_its_changes(job, content, is_by_job):
    write(job.home / "a", b"a")
    write(job.home / "log", b"old\n")
    log = ChangeLog(job.base / "home.log", job.home, job.store, may_omit=True)

    def change(done, _):
        if done > 1:
            return
        if content is None:
            os.remove(job.home / "log")
        else:
            write(job.home / "log", content)
        if is_by_job:
            entry = PathEntry(EntryKind.ABSENT) if content is None else PathEntry(EntryKind.APPENDED, b"new\n")
            log.append(LoggedSet(ChangeSet(changes={b"log": entry})))

    survey = ManifestSurvey(FolderManifest(os.fsencode(job.home.as_posix()), [b"a", b"log"]), job.store, [], 100)
    job.first = ChangeSet(base=store_manifest(survey.take(change), job.store))
    unsent = survey.describe_unsent(log.recapture(skipped=b""))
    state = job.fold(logged.change_set for logged in LogReader(log.file).read())
    away = lay_out(state, job.base / "away", job.store, with_software=False)
    if is_by_job:
        assert not unsent and not away.unsent and read_all(away.folder) == read_all(job.home)
    else:
        assert unsent.startswith("log ") and b"log" in away.unsent


def created(name, text, modified_ns=1_700_000_000_123_456_789):
    return ChangeSet(changes={name: PathEntry(EntryKind.FILE, text, 0o644, len(text), modified_ns)})


@pytest.mark.parametrize("name", ["12.out", "new/12.out"])
def test_a_delivery_keeps_an_empty_file_that_the_user_has_made(job, name):
    job.send()
    job.deliver([first := created(b"11.out", b"first")])
    write(job.home / name, b"")
    job.deliver([first, created(name.encode(), b"result")])
    files = read_all(job.home)
    assert files.pop(name) == b"" and sorted(files.values()) == [b"first", b"result"]


@pytest.mark.parametrize("stored_ns", [1_700_000_000_123_456_789, 1_700_000_000_123_456_700], ids=["ext4", "NTFS"])
def test_a_delivery_replaces_what_a_power_cut_has_left_of_its_own_file(job, stored_ns):
    job.send()
    write(job.home / "12.out", b"")
    os.utime(job.home / "12.out", ns=(stored_ns, stored_ns))
    job.deliver([created(b"12.out", b"result")])
    assert read_all(job.home) == {"12.out": b"result"}
