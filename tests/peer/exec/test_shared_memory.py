"""Segments. Windows, which refuses to remove mapped files, was never run: its refusals are played."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from meshwit.peer.exec.shared_memory import Segments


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


def test_a_spare_segment_is_filled_in_place_and_not_given_out_while_it_is_read(tmp_path):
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
