"""Scheduling for a peer at another site."""

import heapq

from meshwit.model.network_path import NetworkPath
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.effects import Assign
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.rate_model import RatePrior


def play(path, count, item_bytes, task_s, *, is_known):
    """The virtual duration of a step on a near and a far slot, and the number of items sent to the far one."""
    scheduler = GridScheduler("Adaptive", count, config=SchedulerConfig().for_items_of(item_bytes))
    scheduler.peer_joined("near", 1, RatePrior(1.0), 0.0)
    scheduler.peer_joined("far", 1, RatePrior(1.0), 0.0, path if is_known else None)
    free_at, reports = dict.fromkeys(("near", "far", "link"), 0.0), []
    now, sent, effects = 0.0, 0, scheduler.start(0.0)
    while not scheduler.done:
        for batch in (each for each in effects if isinstance(each, Assign)):
            arrives, items = now, list(batch.numbers)
            if batch.peer == "far":
                sent += len(items)
                free_at["link"] = max(free_at["link"], now) + len(items) * item_bytes / path.bytes_per_s
                arrives = free_at["link"] + path.round_trip_s
            free_at[batch.peer] = max(free_at[batch.peer], arrives) + len(items) * task_s
            heapq.heappush(reports, (free_at[batch.peer], batch.peer, items))
        now, peer, items = heapq.heappop(reports)
        effects = scheduler.finished(peer, items, [task_s] * len(items), now)
    return now, sent


def test_a_slow_uplink_does_not_delay_the_end():
    step = NetworkPath(0.04, 250_000, 5.0), 200, 1_000_000, 0.05
    (aware_s, aware_sent), (unaware_s, unaware_sent) = play(*step, is_known=True), play(*step, is_known=False)
    assert aware_s <= 200 * 0.05 < unaware_s and aware_sent < unaware_sent


def test_batches_cover_the_round_trip():
    step, ideal_s = (NetworkPath(0.2, 2.5e6, 5.0), 20_000, 10, 0.001), 10.0
    assert play(*step, is_known=True)[0] < 1.1 * ideal_s < play(*step, is_known=False)[0]
