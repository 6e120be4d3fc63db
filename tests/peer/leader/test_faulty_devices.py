"""A failure is judged across devices: the item's own, or its device's."""

from meshwit import events
from meshwit.model.ids import PeerId
from meshwit.peer.leader.steps.dispatcher import BARRED_S
from tests.peer.leader.leader_harness import LeaderHarness, grid

THREE = {"here": 1, "den": 1, "attic": 1}


def run_with_faulty_peers(
    job: LeaderHarness, sick: dict[str, str], corrupt: dict[int, str] | None = None
) -> LeaderHarness:
    """Let peers run what they hold until nothing is left; sick ones fail all, and corrupt items fail everywhere."""
    while True:
        job.answers()
        holding = [(who, items) for (who, _), items in job.held.items() if items]
        if not holding:
            return job
        for who, items in holding:
            if items:
                number, batch = next(iter(items.items()))
                job.apply(job.leader.begun(1, PeerId(who), [batch], job.now))
                why = sick.get(who) or (corrupt or {}).get(number)
                job.ends(number, at=who, failing={number: why} if why else None, seconds=1.0)


def test_faulty_device_is_bypassed_and_named():
    job = LeaderHarness(grid(40, strategy="Queued"), workers=THREE)
    run_with_faulty_peers(job, {"den": "ModuleNotFoundError: No module named 'cv2'"})
    assert job.variables == {"ys": [2 * number for number in range(40)]}
    (reported,) = [each for each in job.events_of(events.PeersLeftOut) if "den" in each.peers]
    assert "No module named 'cv2'" in reported.peers["den"]
    failed = job.events_of(events.ItemFailed)
    assert 0 < len(failed) < 6 and all(each.retried for each in failed)


def test_faulty_device_causes_no_skips():
    job = LeaderHarness(grid(40, strategy="Queued", OnError='"Skip"'), workers=THREE)
    run_with_faulty_peers(job, {"den": "no licence"}, {7: "cannot read picture 7"})
    assert job.variables == {"ys": [2 * number if number != 7 else None for number in range(40)]}


def test_retry_prefers_another_device():
    job = LeaderHarness(grid(2, strategy="Queued", Retries=2), workers={"here": 1, "den": 1})
    (number,) = job.holds("den")
    job.ends(number, at="den", failing={number: "no licence"})
    job.answers()
    assert not job.holds("den")
    run_with_faulty_peers(job, {"den": "no licence"})
    assert job.variables == {"ys": [0, 2]}
    assert len(job.events_of(events.ItemFailed)) == 1


def test_same_error_on_two_devices_blames_item():
    job = LeaderHarness(grid(12, strategy="Queued"), workers=THREE)
    run_with_faulty_peers(job, {}, {3: "cannot read /tmp/a1/x.png at 0x7f"})
    assert job.state == "failed"
    assert job.leader.failure.item == 3
    assert len([each for each in job.events_of(events.ItemFailed) if each.failure.item == 3]) == 2


def test_common_error_is_not_always_retried():
    job = LeaderHarness(grid(60, strategy="Queued", OnError='"Skip"'), workers=THREE)
    corrupt = {number: f"picture {number} is cut off" for number in range(5, 60, 2)}
    run_with_faulty_peers(job, {}, corrupt)
    assert [number for number, value in enumerate(job.variables["ys"]) if value is None] == sorted(corrupt)
    assert len(job.events_of(events.ItemFailed)) <= len(corrupt) + 4


def test_a_barred_device_gets_another_chance():
    job = LeaderHarness(grid(2000, strategy="Queued"), workers={"here": 1, "den": 1})
    number = job.holds("den")[0]
    job.ends(number, at="den", failing={number: "the disk is full"})
    while number in job.holds("here"):
        job.ends(job.holds("here")[0], at="here")
        job.answers()
    assert not job.holds("den")
    job.at(job.now + BARRED_S - 1)
    assert not job.holds("den")
    job.at(job.now + 1)
    assert job.holds("den")


def test_last_device_is_not_barred():
    job = LeaderHarness(grid(20, strategy="Queued"), workers={"here": 1, "den": 1})
    number = job.holds("den")[0]
    job.ends(number, at="den", failing={number: "no licence"})
    while number in job.holds("here"):
        job.ends(job.holds("here")[0], at="here")
        job.answers()
    assert not job.holds("den")
    job.leaves("here")
    assert job.holds("den")
    assert job.works().state == "completed"


def test_failed_remote_call_retries_at_leader():
    """Its own is busy with the first call when the second begins."""
    job = LeaderHarness(
        "Parallel.Invoke { Trace(Lab.Double(1)); Trace(Lab.Double(2)); }", workers={"here": 1, "den": 1}
    )
    first, second = job.takes()
    assert (first.peer, second.peer) == ("here", "den")
    job.returns(second, failing={0: "no licence"})
    job.returns(first)
    (again,) = job.takes()
    assert again.peer == "here"
    job.returns(again)
    assert (job.state, sorted(job.leader.trace)) == ("completed", ["2", "4"])


def test_call_failure_at_leader_is_final():
    job = LeaderHarness(
        "Parallel.Invoke { Trace(Lab.Double(1)); Trace(Lab.Double(2)); }", workers={"here": 1, "den": 1}
    )
    first, second = job.takes()
    job.returns(second, failing={0: "is no number"})
    job.returns(first)
    job.returns(*job.takes(), failing={0: "is no number"})
    assert (job.state, job.leader.failure.peer) == ("failed", "here")
