"""The account of a job that has ended: who did how much, over all of its Grid steps."""

from meshwit.peer.leader.progress.explanations import account_of
from tests.peer.leader.leader_harness import LeaderHarness, grid


def test_an_account_counts_the_items_of_all_steps():
    job = LeaderHarness(f"{grid(4)}\n{grid(3).replace('ys', 'zs')}", workers={"here": 1, "there": 1}).works()
    account = account_of(job.leader)
    assert (account.done, account.total, sum(account.done_by.values())) == (7, 7, 7)
    assert [(step.place, len(step.doers)) for step in account.steps] == [(1, 4), (2, 3)]
