"""A worker never hands out more GPUs or named resources than it has."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.peer.protocol.replication import Term
from meshwit.requirements.resources import Resources, ResourceSupply
from tests.peer.worker.host_harness import ADA, BOB, HostHarness

SUPPLY = ResourceSupply({"0": 8, "1": 12}, {"licence": 3})
WANTED = st.builds(
    Resources,
    gpus=st.integers(0, 2),
    gpu_memory_bytes=st.sampled_from([0, 0, 3, 8]),
    named=st.sampled_from([(), (("licence", 1),), (("licence", 2),)]),
)


def device() -> HostHarness:
    hosting = HostHarness(8)
    hosting.host.slot_grants.resources.supply = SUPPLY
    return hosting


@pytest.mark.slow
@given(st.lists(WANTED, min_size=1, max_size=4), st.randoms(use_true_random=False))
def test_nothing_is_overbooked_and_every_batch_runs(steps, random):
    hosting = device()
    for step, wanted in enumerate(steps):
        hosting.open(ADA, step, resources=wanted)
        hosting.assign(ADA, step, *([3 * step + each] for each in range(3)))
    for _ in range(3 * len(steps)):
        hosting.feed(16)
        used: Counter[str] = Counter()
        for submitted in hosting.pool.values():
            wanted = steps[submitted.batch.step]
            assert len(set(submitted.gpus)) == wanted.gpu_count
            used.update(
                {gpu: wanted.gpu_memory_bytes or SUPPLY.gpus[gpu] for gpu in submitted.gpus} | dict(wanted.named)
            )
        assert used <= Counter(SUPPLY.gpus | SUPPLY.named)
        hosting.finish(random.choice(list(hosting.pool.values())).batch.items.first)


def test_tasks_share_gpus_as_far_as_their_memory_fits():
    hosting = device()
    hosting.open(ADA, resources=Resources(gpu_memory_bytes=4))
    hosting.assign(ADA, 1, *([each] for each in range(8)))
    hosting.feed(16)
    assert Counter(each.gpus for each in hosting.pool.values()) == {("0",): 2, ("1",): 3}


def test_small_tasks_do_not_starve_one_that_needs_all_gpus():
    hosting = device()
    hosting.open(ADA, resources=Resources(gpus=1))
    hosting.assign(ADA, 1, [0], [1])
    hosting.feed(16)
    hosting.open(BOB, resources=Resources(gpus=2))
    hosting.assign(BOB, 1, [9])
    hosting.assign(ADA, 1, [2], [3])
    hosting.finish(0)
    assert hosting.feed(16) == []
    hosting.finish(1)
    assert hosting.feed(16) == [(BOB, (9,))]


def test_attack_a_takeover_does_not_inherit_the_owners_rights():
    hosting = device()
    hosting.open(ADA, epoch=1)
    hosting.host.hosted(hosting.steps[ADA, 1]).is_privileged = True
    hosting.assign(ADA, 1, [0])
    hosting.apply(hosting.host.on_takeover("job", Term(2, 0, BOB), hosting.now))
    hosting.open(BOB, epoch=2, adopted=[(1, 1)])
    assert hosting.feed(1) == [(BOB, (0,))], "the batch runs in a step that was prepared for the new leader"
