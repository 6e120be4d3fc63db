"""Steps of parallel branches: as many are open as workers can use, whatever the script asks for at once."""

from collections import Counter

from meshwit.peer.leader.steps.step_queue import OPEN_MIN, OPEN_PER_SLOT
from tests.peer.leader.leader_harness import LeaderHarness, peer


def branches(count: int, statement: str) -> str:
    return f"Parallel.ForEach(i in Int.Range(0, {count})) {{ {statement} }}"


def test_open_steps_do_not_grow_with_the_branches():
    job = LeaderHarness(branches(200, "Trace(Lab.Read(i));"), slots=2)
    assert len(job.openings) == OPEN_MIN
    assert job.works().state == "completed"
    assert len(job.openings) == 200
    assert sorted(job.leader.trace) == sorted(str(i + 1) for i in range(200))


def test_steps_wait_in_the_order_of_the_script():
    job = LeaderHarness(branches(40, "Trace(Lab.Read(i));"), slots=1)
    for step in range(1, 41):
        job.ends(0, step=step)
    assert job.state == "completed"
    assert job.leader.trace == [str(i + 1) for i in range(40)]


def test_calls_that_other_devices_run_use_all_their_slots():
    """The leader's device has too little memory for `Heavy`."""
    small, large = {"memory": 2**30}, {"memory": 2**34}
    workers = [peer("here", 1, capabilities=small), peer("den", 16, capabilities=large)]
    job = LeaderHarness(branches(200, "Trace(Lab.Heavy(i));"), workers=workers)
    assert len(job.openings) == 16 * OPEN_PER_SLOT
    job.joins("attic", 8, capabilities=large)
    assert len({step for _, step in job.openings}) == 24 * OPEN_PER_SLOT
    assert job.works().state == "completed"


def test_another_activity_does_not_wait():
    job = LeaderHarness(branches(100, "Trace(Lab.Read(i)); Trace(Lab.Double(i));"), slots=1)
    assert len(job.openings) == OPEN_MIN
    job.ends(0, step=1)
    assert [job.prepared[step].task.activity.name for step in (OPEN_MIN + 1, OPEN_MIN + 2)] == [
        "Lab.Read",
        "Lab.Double",
    ]


def test_waiting_steps_of_stopped_branches_never_open():
    body = f"Try {{ {branches(100, 'Trace(Lab.Read(i));')} }} Catch(String:why) {{ Trace(why); }}"
    job = LeaderHarness(body, slots=1)
    job.ends(0, step=1, failing={0: "no"})
    assert job.state == "completed"
    assert len(job.openings) == OPEN_MIN


def test_a_paused_job_opens_none():
    job = LeaderHarness(branches(40, "Trace(Lab.Read(i));"), slots=1)
    job.pauses()
    job.ends(0, step=1)
    assert len(job.openings) == OPEN_MIN
    job.resumes()
    assert len(job.openings) == OPEN_MIN + 1
    assert job.works().state == "completed"


def test_overflow_calls_go_to_shortest_queue():
    body = "IntCollection:ends = Grid.ForEach(i in Int.Range(0, 9)) => One(i);"
    jobs = "Job:One(Int:i) { Trace(i); Return(Lab.Double(i)); }"
    job = LeaderHarness(body, workers=[peer("here", 2), peer("den", 1), peer("attic", 1)], jobs=jobs)
    first = [place for place, _ in job.openings]
    assert first[:4] == ["here", "here", "den", "attic"]
    assert Counter(first)["here"] > Counter(first)["den"] > 0
    job.leaves("den")
    assert job.works().state == "completed"
    assert job.leader.variables()["ends"] == [2 * i for i in range(9)]
