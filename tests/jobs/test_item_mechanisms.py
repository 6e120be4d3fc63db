"""Overdue and requeued items in the scheduler, and live output across attempts."""

import io
import os
import sys

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.client.each.live_printing import PrintedStream
from meshwit.files.live_output import OutputCursor, ProgramFiles, read_chunk
from meshwit.model.item_labels import describe_input
from meshwit.peer.exec.dedicated.sandbox_pool import open_beneath
from meshwit.peer.leader.steps.step_run import SCHEDULING
from tests.peer.sched.grid_builder import GridHarness

PIECES = st.lists(st.sampled_from([b"a", b"b", b"\n", b"a\nb"]), max_size=6)


def hang_on_b(count, **options):
    """`a` finishes all that it can get, in a second each. `b` never finishes, but its peer answers for a minute."""
    story = GridHarness(count, config=SCHEDULING, **options).join(a=1.0, b=1.0).start().begins("a").begins("b")
    for second in range(1, count + 60):
        story.at(second)
        for peer in "ab":
            story.perform(story.scheduler.heard(peer, second))
        if story.asked.get("b"):
            unbegun = [item for item in story.asked.pop("b") if item != story.items("b")[0]]
            story.perform(story.scheduler.on_taken_back("b", unbegun, second))
        if story.scheduler._holders["a"].running:
            story.ends("a", 1.0)
        elif story.waiting("a"):
            story.begins("a")
        story.tick()
    return story


@pytest.mark.parametrize("count", [2, 3, 5, 20, 100])
def test_a_hung_item_is_duplicated_in_a_step_of_any_size(count):
    story = hang_on_b(count)
    assert story.done and story.dropped["b"] == story.items("b")[:1]


def test_hung_item_with_effects_reruns_only_on_requeue():
    story = hang_on_b(5, has_side_effects=True)
    hung = story.items("b")[0]
    assert not story.done and hung not in story.items("a")
    story.perform(story.scheduler.requeue(hung, set(), story.now))
    assert story.dropped == {"b": [hung]}
    assert story.begins("a").ends("a", 1.0).done


@pytest.mark.slow
@given(st.lists(PIECES, max_size=3), PIECES, st.booleans())
def test_output_differing_from_result_is_reported(attempts, final, by_line):
    printed, result = bytearray(), b"".join(final)
    stream = PrintedStream(printed.extend, by_line=by_line)
    for attempt in attempts:
        stream.restart()
        for piece in attempt:
            stream.feed(piece)
    early = bytes(printed)
    assert not by_line or early[-1:] in b"\n"
    assert stream.finish(io.BytesIO(result)) == result.startswith(early)
    assert printed == (result if result.startswith(early) else early)


@given(st.lists(st.sampled_from([b"/tmp", b"/copy", b"/tmp/copy", b"/", b"x"]), max_size=8))
def test_copy_path_is_replaced_across_chunks(pieces):
    program, cursor, written, read = ProgramFiles("1", b"", (b"/tmp/copy", b"C:")), OutputCursor(), b"", b""
    for piece in (*pieces, b"\n"):
        written += piece
        chunk = read_chunk([io.BytesIO(written)], "1", cursor, program)
        cursor, read = chunk.cursor, read + chunk.stdout
    assert read == written.replace(b"/tmp/copy", b"C:")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has sandboxes")
@pytest.mark.parametrize("name", ["../key", "link", "above/key", "hard", "pipe"])
def test_attack_a_sandbox_names_another_file_as_its_output(tmp_path, name):
    (root := tmp_path / "sandbox").mkdir()
    for file in (tmp_path / "key", tmp_path / "other", root / "stdout"):
        file.write_text(file.name)
    (root / "link").symlink_to(tmp_path / "key")
    (root / "above").symlink_to(tmp_path)
    os.link(tmp_path / "other", root / "hard")
    os.mkfifo(root / "pipe")
    with open_beneath(root, root / "stdout") as file:
        assert file.read() == b"stdout"
    with pytest.raises((OSError, ValueError)):
        open_beneath(root, root / name)


def test_a_struct_is_described_by_its_fields():
    frame = msgspec.defstruct("InternalName", ["number", "scene"])(3, "a")
    assert describe_input(frame) == "(number: 3, scene: 'a')"
