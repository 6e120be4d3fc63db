"""Segments. Windows, which refuses to remove mapped files, was never run: its refusals are played."""

from pathlib import Path

import numpy as np
import pytest

from meshwit.peer.exec.shared_memory import SegmentError, Segments


def test_a_file_that_is_mapped_elsewhere_is_removed_later(tmp_path, monkeypatch):
    segments = Segments(tmp_path, "own", 1 << 24, 8)
    mapped = {"own-1.seg"}
    unlink = Path.unlink

    def refused(path, missing_ok=False):
        if path.name in mapped:
            raise PermissionError("another process uses the file")
        unlink(path, missing_ok=missing_ok)

    monkeypatch.setattr(Path, "unlink", refused)
    for number in range(2):
        (place,), _ = segments.place_all([memoryview(np.full(1 << 17, float(number)))], "reader")
        segments.freed([place.name], "reader")
        if number == 0:
            segments.trim()
            assert [path.name for path in tmp_path.iterdir()] == ["own-1.seg"]
            mapped.clear()
    segments.close()
    assert not list(tmp_path.iterdir())


def test_spare_segment_is_reused_only_when_unread(tmp_path):
    own, reader, size = Segments(tmp_path, "own", 1 << 24, 8), Segments(tmp_path, "reader", 1 << 24, 8), 1 << 20
    assert own.spare_room(size) is None
    (first,), _ = own.place_all([memoryview(bytes(size))], "reader")
    assert own.spare_room(size) is None
    own.freed([first.name], "reader")
    room = own.spare_room(size - 8)
    room[:] = b"\7" * (size - 8)
    (second,), _ = own.place_all([room.toreadonly()], "reader")
    del room
    assert (second.name, own.spare_room(size)) == (first.name, None)
    assert reader.view(second, "own") == b"\7" * (size - 8)
    own.freed([second.name], "reader")
    assert own.spare_room(size) is not None
    assert own.take_dropped("") == []


LONG = 10_000_000


def begun(segments, byte):
    """A long buffer of which one part is copied: its place, and the rest of the copy."""
    copies = []
    (place,), _ = segments.place_all([memoryview(byte * LONG)], "reader", copies.append)
    next(copies[0])
    return place, copies[0]


def test_large_buffers_are_copied_in_chunks(tmp_path):
    own, reader = Segments(tmp_path, "own", 1 << 26, 8), Segments(tmp_path, "reader", 1 << 26, 8)
    for byte in (b"a", b"b"):
        place, rest = begun(own, byte)
        assert list(rest)
        assert bytes(reader.view(place, "own")) == byte * LONG
        own.freed([place.name], "reader")
    assert place.name == "own-1.seg"


def test_abandoned_copy_does_not_corrupt_others(tmp_path):
    own = Segments(tmp_path, "own", 1 << 26, 8)
    _, late = begun(own, b"a")
    own.release_reader("reader")
    place, rest = begun(own, b"b")
    assert list(rest)
    assert not list(late)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"b" * place.size]


def test_a_copy_that_fails_leaves_nothing_to_read(tmp_path):
    place, rest = begun(Segments(tmp_path, "own", 1 << 26, 8), b"a")
    (tmp_path / place.name).unlink()
    assert not list(rest)
    with pytest.raises(SegmentError):
        Segments(tmp_path, "reader", 1 << 26, 8).view(place, "own")
