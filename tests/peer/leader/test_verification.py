"""Which results of lenders a job uses, with a real leader in virtual time."""

import itertools
import random

import pytest

from meshwit.outcome import JobState
from meshwit.peer.leader.verification.verifier import BATCH_ITEMS_MIN
from simulations.borrowing_job import BorrowingJob, ModelWorker, square
from simulations.engine import Simulation

COUNT = 120
RIGHT = list(map(square, range(COUNT)))


def start(*lenders, home=square, simulation=None, **options):
    return BorrowingJob(simulation or Simulation(1), [ModelWorker("home", compute=home), *lenders], COUNT, **options)


def lender(compute=square, name="a", **options):
    return ModelWorker(name, name[0], compute, **{"slots": 6} | options)


def false_after(count):
    calls = itertools.count()
    return lambda item: square(item) + (next(calls) >= count)


def fail(item):
    raise ValueError("no licence")


def totals(job, party="a"):
    return job.incidents.borrowed.lenders[party]


def test_the_sample_shrinks_with_the_record():
    new, known = start(lender()), start(lender(record=10_000))
    assert new.finish() == known.finish() == RIGHT
    assert 2 <= totals(known)["verified"] < totals(new)["verified"] < totals(new)["items"] / 3


def test_credit_is_the_time_that_members_would_have_taken():
    job = start(lender(task_s=0.8))
    job.finish()
    assert job.credited_s.total() == pytest.approx(0.2 * totals(job)["items"], rel=0.25)


def test_mismatch_discards_all_unverified_party_results():
    job = start(lender(false_after(5), "a1"), lender(name="a2", slots=2), lender(name="b", slots=1))
    assert job.finish() == RIGHT
    assert job.blocked == {"a"}
    assert totals(job)["discarded"] == totals(job)["items"] - totals(job)["verified"] > 5
    assert list(job.credited_s) == ["~b"]


def test_verify_all_finds_a_single_false_result():
    calls = itertools.count()
    job = start(lender(lambda item: square(item) + (next(calls) == 40), record=10_000), verify_all=True)
    assert (job.finish(), job.blocked) == (RIGHT, {"a"})


def test_a_result_of_another_type_is_always_recomputed():
    calls = itertools.count()
    job = start(lender(lambda item: "../x" if next(calls) == 40 else square(item), record=10_000))
    assert (job.finish(), job.blocked) == (RIGHT, {"a"})


def test_mismatching_partner_is_excluded_but_not_blocked():
    job = start(lender(false_after(0)), is_partner=True, steps=2)
    assert (job.finish(), job.blocked, job.released) == (RIGHT, set(), [])
    assert job.lenders[0].done < COUNT  # nothing of the second step
    assert any("meshwit exchange block a" in line for line in job.incidents.lines())


def test_results_that_cannot_be_checked_are_recomputed():
    calls = itertools.count()
    job = start(lender(lambda _: -1), home=lambda _: next(calls))
    assert min(job.finish()) >= 0
    assert (job.blocked, job.released) == (set(), [])
    assert "--keep-unchecked" in totals(job)["reason"]


def test_results_that_cannot_be_checked_are_used_on_request():
    calls = itertools.count()
    job = start(lender(lambda _: next(calls)), home=lambda _: next(calls), keep_unchecked=True)
    assert len(set(job.finish())) == COUNT
    assert (job.blocked, totals(job)["verified"], totals(job)["discarded"]) == (set(), 0, 0)
    assert job.released and totals(job)["unchecked"] == "the value"


@pytest.mark.parametrize("is_honest", [True, False])
def test_deterministic_parts_must_match(is_honest):
    calls = itertools.count()

    def timed(error):
        return lambda item: {"area": square(item) + error, "ms": next(calls)}

    job = start(lender(timed(not is_honest)), home=timed(0), keep_unchecked=True)
    assert [row["area"] for row in job.finish()] == RIGHT
    assert (bool(job.released), bool(job.blocked)) == (is_honest, not is_honest)
    assert totals(job)["unchecked"] == "'ms'" if is_honest else "in 'area'" in totals(job)["reason"]


@pytest.mark.parametrize("record", [0, 10_000])
def test_cancel_keeps_only_verified_batches(record):
    job = start(borrowed := lender(task_s=3, record=record), home=square, simulation=(simulation := Simulation(1)))
    job.workers[0].task_s = 3
    simulation.run_until(lambda: borrowed.done >= 60, 600.0, 0.1)
    simulation.run(simulation.now + 0.5)
    assert totals(job)["items"] >= 30 and job.progress.unverified > 0
    assert job.progress.peers["a"] == len(job.released)
    assert job.progress.done == sum(job.progress.peers.values())


def test_every_batch_has_a_sample():
    job = start(lender(false_after(40), task_s=3, record=10_000), is_partner=True)
    job.workers[0].task_s = 3
    job.finish()
    assert sum(result.value != square(result.number) for result in job.released) < BATCH_ITEMS_MIN + 4
    assert job.leader.state is JobState.FAILED


@pytest.mark.parametrize(("options", "reason"), [({"compute": fail}, "no licence"), ({"task_s": 1e6}, "idle for 30 s")])
def test_a_lender_that_fails_or_stalls_is_left_out(options, reason):
    job = start(lender(slots=40, **options))
    assert (job.finish(), job.blocked) == (RIGHT, set())
    assert reason in job.incidents.left_out["a", "Lab.Square"]


def test_a_lender_cannot_hide_a_failure():
    job = start(lender(task_s=0.001, slots=64), home=fail)
    assert (job.finish(), job.leader.state) == ([], JobState.FAILED)


def test_late_mismatch_fails_job_that_used_results():
    job = start(lender(false_after(COUNT)), steps=4)
    job.finish()
    assert "already used" in job.leader.failure.message


def test_a_block_by_a_person_discards_the_held_results():
    job = start(lender(), simulation=(simulation := Simulation(1)))
    simulation.run(2.0)
    job.perform(job.leader.party_blocked("a", simulation.now))
    assert job.finish() == RIGHT
    assert totals(job)["discarded"] > 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_losses_and_pauses_at_any_moment_lose_nothing(seed):
    rng, simulation = random.Random(seed), Simulation(seed)
    others = [
        ModelWorker(
            name, party, compute, rng.randint(1, 8), rng.choice((0.01, 0.2, 3)), leaves_after=rng.randint(1, 80)
        )
        for name, party, compute in (
            ("m", "", square),
            ("a", "a", square),
            ("b", "b", false_after(0)),
            ("c", "c", fail),
        )
    ]
    job = start(*others, simulation=simulation, steps=2)
    simulation.every(0.13, job.leader.check)
    for steer in (job.leader.pause, job.leader.resume):
        simulation.run(simulation.now + 3 * rng.random())
        job.perform(steer(simulation.now))
    assert (job.finish(), job.leader.state) == (RIGHT, JobState.COMPLETED)
    assert job.blocked <= {"b"}


@pytest.mark.parametrize("seed", range(5))
def test_random_boolean_is_detected(seed):
    rng = random.Random(seed)

    def hit(_):
        return int(rng.random() < 0.785)

    job = start(lender(hit), home=hit, keep_unchecked=True)
    job.finish()
    assert (job.blocked, totals(job)["discarded"]) == (set(), 0)


def test_sampling_continues_after_items_that_vary():
    calls = itertools.count()
    job = start(
        lender(lambda _: -1), home=lambda item: square(item) if item >= 20 else next(calls), keep_unchecked=True
    )
    assert job.finish()[20:] == RIGHT[20:]
