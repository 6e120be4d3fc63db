"""Results that are files, and values as JSON."""

import datetime
import decimal
import json
import os
import stat
import uuid
from pathlib import Path

import msgspec
import numpy as np
import pytest
from scipy import sparse

from meshwit.blob import Blob
from meshwit.client.jobs.json_values import to_json_value
from meshwit.client.jobs.result_files import write_result
from meshwit.files.atomic_write import write_whole
from meshwit.peer.blobs import BlobStore


@pytest.fixture
def store(tmp_path: Path) -> BlobStore:
    return BlobStore(tmp_path / "store")


@pytest.fixture
def out(tmp_path: Path) -> Path:
    return tmp_path / "out"


def names(folder: Path) -> list[str]:
    return sorted(one.relative_to(folder).as_posix() for one in folder.rglob("*") if one.is_file())


class Framed(msgspec.Struct, frozen=True):
    number: int
    image: Blob


def test_blob_extension_matches_content(store, out):
    written = write_result("result", store.put(b"film", "video/mp4"), out)

    assert (out / "result.mp4").read_bytes() == b"film"
    assert (written.folder, written.written, written.errors) == (None, 1, [])


def test_collection_becomes_folder_with_gaps(store, out):
    images = [store.put(b"a", "image/png"), None, store.put(b"c", "image/jpeg")]

    written = write_result("images", images, out)

    assert names(out) == ["images/0000.png", "images/0002.jpg"]
    assert (written.folder, written.written, written.older) == (out / "images", 2, 0)


def test_equal_items_get_separate_files(store, out):
    image = store.put(b"a", "image/png")

    assert write_result("images", [image, image], out).written == 2
    assert names(out) == ["images/0000.png", "images/0001.png"]


def test_blobs_inside_tuples_and_records_are_found(store, out):
    first, second = store.put(b"a", "image/png"), store.put(b"b", "image/png")

    write_result("parts", [(7, first), Framed(8, second)], out)

    assert names(out) == ["parts/0000-0001.png", "parts/0001-image.png"]


@pytest.mark.parametrize("value", [None, 3, "text", [1, 2], [], {"a": 1}, np.zeros(3)])
def test_plain_values_write_no_file(value, out):
    assert write_result("x", value, out) is None
    assert not out.exists()


def test_result_replaces_previous_one(store, out):
    write_result("result", store.put(b"old", "image/png"), out)
    write_result("result", store.put(b"new", "image/png"), out)

    assert names(out) == ["result.png"]
    assert (out / "result.png").read_bytes() == b"new"


def test_stale_files_are_counted_and_kept(store, out):
    image = store.put(b"a", "image/png")
    write_result("images", [image] * 3, out)

    assert write_result("images", [image], out).older == 2
    assert len(names(out)) == 3


def test_write_failure_spares_other_files(store, out):
    write_result("images", [store.put(b"before", "image/png")], out)
    (out / "images" / "0001.png").mkdir()
    (out / "images" / "0001.png" / "keep").touch()

    written = write_result("images", [store.put(text, "image/png") for text in (b"a", b"b", b"c")], out)

    assert written.written == 2
    assert len(written.errors) == 1
    assert "0001.png" in written.errors[0]
    assert names(out / "images") == ["0000.png", "0001.png/keep", "0002.png"]


def test_equal_write_failures_are_collapsed(store, tmp_path):
    (tmp_path / "out").write_text("a file where the folder should be")

    written = write_result("images", [store.put(text, "image/png") for text in (b"a", b"b", b"c")], tmp_path / "out")

    assert written.written == 0
    assert len(written.errors) == 1
    assert "nor 2 more of 3 files" in written.errors[0]


def test_writes_are_atomic(tmp_path):
    path = tmp_path / "a"
    path.write_bytes(b"before")

    def half():
        yield b"half"
        raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="No space left"):
        write_whole(path, half())
    assert path.read_bytes() == b"before"
    assert names(tmp_path) == ["a"]


@pytest.mark.skipif(os.name == "nt", reason="permissions are POSIX")
def test_a_rewritten_file_keeps_its_permissions_and_its_link(tmp_path):
    path = tmp_path / "a"
    path.write_bytes(b"before")
    path.chmod(0o640)
    link = tmp_path / "link"
    link.symlink_to(path)

    write_whole(link, [b"after"])

    assert link.is_symlink()
    assert path.read_bytes() == b"after"
    assert stat.S_IMODE(path.stat().st_mode) == 0o640


# --- as JSON ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (None, None),
        (True, True),
        (2**63, 2**63),
        (1.5, 1.5),
        (float("inf"), "Infinity"),
        ((1, [2, "a"]), [1, [2, "a"]]),
        ({3: "x"}, {"3": "x"}),
        (decimal.Decimal("0.10"), "0.10"),
        (datetime.timedelta(hours=6, minutes=12), "06:12:00"),
        (uuid.UUID(int=0), "00000000-0000-0000-0000-000000000000"),
        (np.float64(2.5), 2.5),
        (np.array([[1, 2], [3, 4]]), [[1, 2], [3, 4]]),
        (np.array([np.nan]), ["NaN"]),
        (
            sparse.csr_array(([5.0], ([1], [2])), shape=(2, 3)),
            {"shape": [2, 3], "rows": [1], "columns": [2], "values": [5.0]},
        ),
    ],
)
def test_values_as_json(value, expected):
    found = to_json_value(value, str)

    assert found == expected
    json.dumps(found, allow_nan=False)


def test_a_huge_array_is_only_described():
    found = to_json_value(np.zeros((2000, 1000)), str)

    assert found["shape"] == [2000, 1000]
    assert "omitted" in found


def test_records_and_blobs_as_json(store):
    blob = store.put(b"a", "image/png")

    assert to_json_value(Framed(3, blob), lambda one: one.media_type) == {"number": 3, "image": "image/png"}


def test_equal_files_share_storage(tmp_path):
    blobs = BlobStore(tmp_path / "blobs")
    one, other = blobs.put(b"x" * 9000), blobs.put(b"y")
    for _ in range(2):  # the second time all are there
        written = write_result("out", [one, other, one, one], tmp_path)
        assert written is not None and written.written == 4 and written.errors == []
    files = sorted((tmp_path / "out").iterdir())
    assert [each.read_bytes()[:1] for each in files] == [b"x", b"y", b"x", b"x"]
    assert len({each.stat().st_ino for each in files}) == 2


def test_user_file_is_not_replaced(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    blobs = BlobStore(tmp_path / "blobs")
    own = tmp_path / "notes.txt"
    own.write_text("mine")
    result = tmp_path / "notes-result.txt"
    for text in (b"new", b"newer", b"newer"):
        written = write_result("notes", blobs.put(text, "text/plain"), tmp_path)
        assert (written.moved, list(written.files.values())) == ({}, [result])
        assert (own.read_text(), result.read_bytes()) == ("mine", text)
    result.write_text("changed by hand")
    assert write_result("notes", blobs.put(b"newest", "text/plain"), tmp_path).moved == {
        result: tmp_path / "notes-result.own1.txt"
    }


def test_identical_result_does_not_adopt_user_file(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    blobs = BlobStore(tmp_path / "blobs")
    own = tmp_path / "notes.txt"
    own.write_text("mine")
    assert list(write_result("notes", blobs.put(b"mine", "text/plain"), tmp_path).files.values()) == [own]
    assert write_result("notes", blobs.put(b"changed", "text/plain"), tmp_path).kept == own
    assert own.read_text() == "mine"


@pytest.mark.processes
def test_returned_variable_warns_once(cli, script, tmp_path):
    (tmp_path / "note.txt").write_text("a")
    ended = cli("run", script('Job:Main() { Blob:note = Blob("b"); Return(note); }'), "--here")
    assert ended.stderr.count("your own file note.txt") == 1


@pytest.mark.processes
def test_a_script_reads_the_same_file_each_time(cli, script, tmp_path):
    (tmp_path / "note.txt").write_text("a")
    path = script('Job:Main() { Blob:note = Blob(Files.ReadText("note.txt") + "b"); }')
    for _ in range(2):
        ended = cli("run", path, "--here")
        assert "note = note-result.txt" in ended.stdout
        assert "your own file note.txt stays as it is, the result is note-result.txt" in ended.stderr
    assert ((tmp_path / "note.txt").read_text(), (tmp_path / "note-result.txt").read_text()) == ("a", "ab")


def test_user_folder_gets_no_results(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    blobs = BlobStore(tmp_path / "blobs")
    own = tmp_path / "photos" / "holiday.jpg"
    own.parent.mkdir()
    own.write_text("mine")
    images = [blobs.put(b"a", "image/png"), blobs.put(b"b", "image/png")]
    for _ in range(2):
        assert write_result("photos", images, tmp_path).folder == tmp_path / "photos-results"
    assert names(own.parent) == ["holiday.jpg"]
    own.unlink()
    assert write_result("photos", images, tmp_path).folder == own.parent
    own.write_text("added to results")
    assert write_result("photos", images, tmp_path).folder == own.parent


def test_non_finite_number_becomes_json_string():
    assert to_json_value([[1.5, -np.inf], (1e308, 1e308)], str) == [[1.5, "-Infinity"], [1e308, 1e308]]
    assert [type(each) for each in to_json_value([1, -(10**9000)], str)] == [int, str]
