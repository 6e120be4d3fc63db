"""Single calls on other devices are reported with the device and with the user's file."""

from meshwit import events
from meshwit.files.blob_store import BlobStore
from tests.peer.leader.leader_harness import LeaderHarness, grid


def test_calls_count_for_their_device_unless_the_job_has_items():
    calls = "Int:x4 = Lab.Double(Lab.Double(1));"
    assert LeaderHarness(calls, workers={"attic": 1}).works().leader.counted.done_by == {"attic": 2}
    assert LeaderHarness(calls + grid(5), workers={"attic": 1}).works().leader.counted.done_by == {"attic": 5}


def test_warning_resolves_hash_to_file_name(tmp_path):
    (tmp_path / "clip.avi").write_text("frames")
    clip = BlobStore(tmp_path / "blobs").put_file(tmp_path / "clip.avi", name="cards/clip.avi")
    job = LeaderHarness("Int:x = Lab.Double(Lab.Double(1));", workers={"attic": 1})
    job.value = lambda _step, _number: clip
    job.ends(0, at="attic")
    job.ends(0, at="attic", step=2, printed={0: f"{clip} is truncated"})
    assert [each.text for each in job.events_of(events.Printed)] == ["cards/clip.avi is truncated"]
