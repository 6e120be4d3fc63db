"""Files.Copy, Move and Delete: what they do, and what they never do to other files."""

import datetime
import errno
import os
import shutil
import sys
from pathlib import Path

import pytest
from activity_runner import ActivityRunner

from meshwit.plugins.files import Files

TAKEN_AT = 1_700_000_000


@pytest.fixture
def runner(tmp_path: Path) -> ActivityRunner:
    made = ActivityRunner(tmp_path, Files())
    (made.root / "photos").mkdir()
    for name in ("a.jpg", "photos/b.jpg"):
        (made.root / name).write_text(name)
        os.utime(made.root / name, (TAKEN_AT, TAKEN_AT))
    (tmp_path / "secret.txt").write_text("secret")
    return made


def names(runner: ActivityRunner) -> list[str]:
    return sorted(each.relative_to(runner.root).as_posix() for each in runner.root.rglob("*") if each.is_file())


@pytest.mark.parametrize(
    ("target", "place"),
    [("c.jpg", "c.jpg"), ("new/folder/c.jpg", "new/folder/c.jpg"), ("photos", "photos/a.jpg"), ("n/", "n/a.jpg")],
)
def test_files_are_copied_and_moved(runner: ActivityRunner, target: str, place: str) -> None:
    assert runner("Files.Copy", "a.jpg", target) == place
    assert names(runner) == sorted(["a.jpg", "photos/b.jpg", place])
    assert (runner.root / place).read_text() == "a.jpg"
    assert (runner.root / place).stat().st_mtime == TAKEN_AT
    assert runner("Files.Changed", place) == datetime.datetime.fromtimestamp(TAKEN_AT)
    runner("Files.Delete", place)
    assert runner("Files.Move", "a.jpg", target) == place
    assert names(runner) == sorted(["photos/b.jpg", place])


def test_unrelated_file_is_not_mistaken_for_finished_copy(runner, capsys):
    runner.context.led_on = True
    (runner.root / "b.jpg").write_text("other")
    shutil.copystat(runner.root / "a.jpg", runner.root / "b.jpg")
    with pytest.raises(FileExistsError):
        runner("Files.Copy", "a.jpg", "b.jpg")
    runner("Files.Move", "never.jpg", "b.jpg")
    assert 'there is no "never.jpg", but "b.jpg"' in capsys.readouterr().out


@pytest.mark.parametrize("left", ["nothing", "an empty file", "all"])
def test_interrupted_job_repeats_last_call(runner: ActivityRunner, left: str) -> None:
    """Whatever the call had done before."""
    runner.context.led_on = True
    for activity in ("Files.Copy", "Files.Move"):
        if left == "an empty file":
            (runner.root / activity).touch()
        for _ in range(1 + (left == "all")):
            assert runner(activity, "a.jpg", activity) == activity
        assert (runner.root / activity).read_text() == "a.jpg"
    assert names(runner) == ["Files.Copy", "Files.Move", "photos/b.jpg"]
    for _ in range(2):
        runner("Files.Delete", "photos/b.jpg")
    with pytest.raises(FileExistsError):
        runner("Files.Move", "Files.Copy", "Files.Move")


def test_copy_is_atomic(runner: ActivityRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that is killed meanwhile would leave a file that the next backup takes for done."""
    seen, copy = [], shutil.copyfileobj

    def watched(*arguments):
        copy(*arguments)
        seen.append((runner.root / "backup.jpg").exists())

    monkeypatch.setattr(shutil, "copyfileobj", watched)
    runner("Files.Copy", "a.jpg", "backup.jpg")
    assert seen == [False] and (runner.root / "backup.jpg").read_text() == "a.jpg"


@pytest.mark.parametrize("has_links", [True, False])
def test_a_file_that_appears_during_a_copy_stays(
    runner: ActivityRunner, monkeypatch: pytest.MonkeyPatch, has_links: bool
) -> None:
    def refused(*_, **__):
        raise PermissionError(errno.EPERM, "this disk has no links")

    if not has_links:
        monkeypatch.setattr(os, "link", refused)
    runner("Files.Move", runner("Files.Copy", "a.jpg", "c.jpg"), "d.jpg")
    monkeypatch.setattr(shutil, "copyfileobj", lambda *_: (runner.root / "e.jpg").write_text("of another program"))
    with pytest.raises(FileExistsError, match="already"):
        runner("Files.Copy", "a.jpg", "e.jpg")
    assert names(runner) == ["a.jpg", "d.jpg", "e.jpg", "photos/b.jpg"]
    assert [(runner.root / name).read_text() for name in ("d.jpg", "e.jpg")] == ["a.jpg", "of another program"]


def test_interrupted_move_removes_source(runner: ActivityRunner) -> None:
    runner.context.led_on = True
    os.link(runner.root / "a.jpg", runner.root / "c.jpg")
    runner("Files.Move", "a.jpg", "c.jpg")
    assert names(runner) == ["c.jpg", "photos/b.jpg"]


@pytest.mark.parametrize("activity", ["Files.Copy", "Files.Move"])
@pytest.mark.parametrize("target", ["photos/b.jpg", "a.jpg", "."])
def test_no_file_is_ever_replaced(runner: ActivityRunner, activity: str, target: str) -> None:
    with pytest.raises(FileExistsError, match="already exists: it stays as it is"):
        runner(activity, "a.jpg", target)
    assert names(runner) == ["a.jpg", "photos/b.jpg"]
    assert (runner.root / "photos/b.jpg").read_text() == "photos/b.jpg"


@pytest.mark.parametrize("target", ["../out.jpg", "/out.jpg", "a.jpg/c.jpg"])
def test_a_move_that_fails_changes_nothing(runner: ActivityRunner, target: str) -> None:
    with pytest.raises(OSError, match=r"outside|through a file"):
        runner("Files.Move", "a.jpg", target)
    assert names(runner) == ["a.jpg", "photos/b.jpg"]


@pytest.mark.skipif(sys.platform == "win32", reason="links need rights there")
@pytest.mark.parametrize("path", ["photos", "gone.jpg", "../secret.txt", "link.jpg", "out.txt"])
def test_folders_links_and_files_outside_stay(runner: ActivityRunner, tmp_path: Path, path: str) -> None:
    (runner.root / "link.jpg").symlink_to(runner.root / "a.jpg")
    (runner.root / "out.txt").symlink_to(tmp_path / "secret.txt")
    for activity, *more in (("Files.Delete",), ("Files.Move", "new.jpg")):
        with pytest.raises((OSError, ValueError), match=r"not a file|no file|outside|is a link"):
            runner(activity, path, *more)
    assert names(runner) == ["a.jpg", "link.jpg", "out.txt", "photos/b.jpg"]
    assert (tmp_path / "secret.txt").exists()


@pytest.mark.skipif(not Path("/dev/shm").is_dir(), reason="needs a second disk")
def test_files_move_to_another_disk(runner: ActivityRunner, tmp_path: Path) -> None:
    if Path("/dev/shm").stat().st_dev == tmp_path.stat().st_dev:
        pytest.skip("it is the same disk")
    there = Path(f"/dev/shm/meshwit-test-{os.getpid()}")
    there.mkdir()
    try:
        (runner.root / "far").symlink_to(there)
        runner.context.roots = (*runner.context.roots, there)
        runner("Files.Move", "a.jpg", "far/")
        assert names(runner) == ["photos/b.jpg"]
        assert ((there / "a.jpg").read_text(), (there / "a.jpg").stat().st_mtime) == ("a.jpg", TAKEN_AT)
    finally:
        (there / "a.jpg").unlink(missing_ok=True)
        there.rmdir()
