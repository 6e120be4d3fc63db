"""What happens to the files in a render's folder, without Blender."""

import msgspec
import pytest

from meshwit.client.errors import CommandError
from meshwit.client.render.delivered_frames import DeliveredFrames
from meshwit.client.render.frame_saving import rank_last
from meshwit.client.render.render_output import RenderOutput
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.plugins.blender.frame_log import LOG_CHARS_MAX, condense_log
from meshwit.plugins.blender.render_work import FrameResult, RenderDetails, Work
from meshwit.plugins.blender.scene_types import SceneFileValue
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.job_reversal import undo_job


@pytest.fixture
def frame(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk" / "out" / "7.png"


class Render:
    """A job of one frame. Each delivery starts from its stored state, as a new process does."""

    def __init__(self, frame, name):
        plan = {"scene": "", "frames": [7], "names": ["7.png"], "folders": ["//out"], "overwrite": True, "needs": []}
        plan |= {"width": 4, "height": 4, "engine": "CYCLES"}
        work = {"source": name, "settings": {}, "plan": plan, "blend": str(frame.parents[1] / "s.blend"), "out": ""}
        work |= {"requires": "", "again": [], "every": 1, "cut": "", "devices": 1}
        self.name, self.delivered = name, frame.parents[2] / name
        self.details = RenderOutput(RenderDetails(rank_last(msgspec.convert(work, Work)))).plan()

    def deliver(self, content="", epoch=1, **epochs):
        file = SceneFileValue("//out", "7.png", BlobStore(user_folder()).put((content or self.name).encode()))
        output = RenderOutput(self.details, self.name, DeliveredFrames(self.delivered))
        output.accept(FrameResult(7, [file], epoch=epoch, **epochs))


@pytest.mark.parametrize("order", [1, -1])
def test_the_newer_render_wins_whichever_arrives_first(frame, order):
    for render in [Render(frame, "old"), Render(frame, "newer")][::order]:
        render.deliver()
    assert [file.read_text() for file in frame.parent.glob("*.png")] == ["newer"]


def test_a_frame_arrives_once_unless_it_is_rendered_again(frame):
    (render := Render(frame, "first")).deliver()
    render.deliver("after a takeover", epoch=2)
    assert frame.read_text() == "first"
    for edit, expected in (("damaged", "first"), ("retouched", "retouched")):
        frame.write_text(edit)
        render.deliver(epoch=3, redone_epoch=3, reopened_epoch=3)
        assert frame.read_text() == expected


def test_kill_before_ledger_write_saves_frame_once(frame):
    (render := Render(frame, "first")).deliver()
    before = frame.stat()
    render.delivered.write_bytes(render.delivered.read_bytes()[:-4])
    render.deliver()
    assert (frame.stat().st_ino, frame.stat().st_mtime_ns) == (before.st_ino, before.st_mtime_ns)
    assert Render(frame, "first").details.numbers == []


def test_edit_after_submission_is_kept(frame):
    Render(frame, "old").deliver()
    render = Render(frame, "new")
    frame.write_text("retouched")
    render.deliver()
    assert (frame.read_text(), frame.with_name("7.conflict-new.png").read_text()) == ("retouched", "new")


def test_a_frame_that_undo_has_restored_is_outdated_again(frame):
    for name in "old", "newer":
        Render(frame, name).deliver()
    undo_job([job.journal for job in undo.list_jobs() if job.journal.header.job == "newer"])
    assert frame.read_text() == "old" and Render(frame, "newer").details.numbers == [7]


def test_frames_wait_for_a_disk_that_is_not_connected(frame):
    render = Render(frame, "first")
    frame.parents[1].rmdir()
    with pytest.raises(CommandError, match="is not there"):
        render.deliver()
    frame.parents[1].mkdir()
    render.deliver()
    assert frame.read_text() == "first"


def test_a_long_log_keeps_its_problems_and_its_end():
    chatter = [f"object {number} is ready\nFra:7 Mem:9M | Sample {number}/500" for number in range(501)]
    log = condense_log("\n".join(["Warning: no texture", *chatter, "Saved: '/tmp/x/7.png'"]))
    assert len(log) <= LOG_CHARS_MAX and log.count("Sample") == 1
    assert all(text in log for text in ("Warning: no texture", "Sample 500/500", "Saved: '7.png'", "omitted"))
