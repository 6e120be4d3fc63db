"""What keeps the caller's device from copying a folder, and what must not. Linux imitates Windows and macOS here."""

import contextlib
import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.workspace.copies.folder_copy import COPIED_BYTES_MAX
from tests.workspace.test_copies_across_systems import READ, START, check, ends, without_guards  # noqa: F401

# ruff: noqa: F811
pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("without_guards")]


@pytest.fixture
def opened(monkeypatch):
    """The files that this process opens, which includes what it copies or clones."""
    files, open_file = [], Path.open

    def note_and_open(file, *arguments, **options):
        files.append(str(file))
        return open_file(file, *arguments, **options)

    monkeypatch.setattr(Path, "open", note_and_open)
    return files


@pytest.mark.skipif(sys.platform != "linux", reason="needs a disk with sparse files and without clones")
def test_nothing_is_copied_of_a_folder_that_is_too_large(ends, opened):
    for name in "abc":
        (ends.folder / name).touch()
        os.truncate(ends.folder / name, COPIED_BYTES_MAX // 2)
    opened.clear()
    ends.run("print(1)", is_home=True)
    assert ends.places == ["in place"] and not [file for file in opened if "/root/" in file and "workspace-" in file]


@pytest.mark.parametrize(
    "marks",
    [{"st_flags": 0x40000000}, {"st_file_attributes": 0x400000}, {"st_file_attributes": 0x1000}],
    ids=["iCloud", "OneDrive", "offline"],
)
@pytest.mark.parametrize("is_home", [False, True])
def test_an_unused_file_in_the_cloud_is_not_downloaded(ends, monkeypatch, opened, marks, is_home):
    def mark(entry):
        status = entry.stat(follow_symlinks=False)
        marked = SimpleNamespace(**{name: getattr(status, name) for name in dir(status) if name[:3] == "st_"} | marks)
        return SimpleNamespace(name=entry.name, stat=lambda **_: marked)

    @contextlib.contextmanager
    def scan_with_marks(path):
        with scan(path) as entries:
            yield [mark(entry) if entry.name == "cloud.txt" else entry for entry in entries]

    ends.write({"sub/cloud.txt": b"1", "a.csv": b"1"})
    scan = os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: (scan_with_marks if path == ends.folder / "sub" else scan)(path))
    opened.clear()
    assert ends.run("print(open('a.csv').read())", is_home=is_home).reply.stdout.strip() == b"1"
    assert str(ends.folder / "sub" / "cloud.txt") not in opened


@pytest.mark.parametrize(("locked", "words"), [("My Music", ""), ("a/Photos.photoslibrary", ""), ("a/locked", "a")])
def test_a_folder_that_nobody_can_list_is_no_obstacle(ends, monkeypatch, locked, words):
    def refusing(function):
        def refuse(path):
            if path == ends.folder / locked:
                raise PermissionError(13, "Access is denied")
            return function(path)

        return refuse

    ends.write({f"{locked}/x": b"", "a.csv": b"1"})
    ends.words = words
    for name in ("listdir", "scandir"):
        monkeypatch.setattr(os, name, refusing(getattr(os, name)))
    assert not ends.run("print(1)", is_home=True).reply.failure and ends.places == ["home"]


class TestParentsWithoutLinks:
    """Windows makes junctions for folders, but refuses most users a link to a file."""

    @pytest.fixture(autouse=True)
    def parents(self, ends, monkeypatch):
        def link_only_folders(name, target):
            if not os.path.isdir(target):
                raise PermissionError(1, "A required privilege is not held by the client")
            os.symlink(target, name)

        monkeypatch.setattr(Path, "symlink_to", link_only_folders)
        ends.write({"../settings.ini": b"11", "../large.bin": b"1" * 200_000})

    @pytest.mark.parametrize(("name", "places"), [("settings.ini", ["home"]), ("large.bin", ["home", "home"])])
    def test_a_file_is_read(self, ends, name, places):
        check(ends, READ.format([f"../{name}"]), places, is_home=True)

    @pytest.mark.skipif(sys.platform == "win32", reason="needs junctions, which Wine lacks")
    def test_a_failure_is_not_repeated(self, ends):
        assert ends.run("raise SystemExit(3)", is_home=True).reply.status == 3 and ends.places == ["home"]

    def test_a_change_reaches_the_real_file(self, ends):
        ends.run(START + "open('../settings.ini', 'ab').write(b'2')", is_home=True)
        assert (ends.folder.parent / "settings.ini").read_bytes() == b"112"

    def test_a_later_job_reads_the_current_version(self, ends):
        script = "print(open('../settings.ini').read())"
        ends.run(script, is_home=True)
        ends.write({"../settings.ini": b"new"})
        assert ends.run(script, is_home=True).reply.stdout.strip() == b"new"
