"""Turns the reports of peers into the terms of the forecast, and drops measurements that no longer hold.

The first task of each slot also starts a process and loads software, so it says little about the link, and its
length is only an upper bound. And a peer that seems too slow to get an item can never correct that, so what was
measured of an idle peer expires.
"""

import math
import operator
from collections.abc import Sequence
from typing import Final, NamedTuple

from meshwit.model.outsiders import is_outsider
from meshwit.peer.sched.assignments import GivenBatch, Holder
from meshwit.peer.sched.forecast import BACKLOG_S, Forecast
from meshwit.peer.sched.peer_costs import NO_STALL, Stall

EXPIRY_RATIO: Final = 20.0
"""The idle time, in tasks of that peer, after which it is measured again. So that costs a twentieth of the time."""
REFUTING_RATIO: Final = 3.0
"""Later tasks that are this much shorter show that the first ones were mostly start-up."""
_REPORT_SLACK: Final = 1.5
_LINK_RATIO_MAX: Final = 100.0
"""No link is this many times slower or faster than assumed."""


class TaskCosts(NamedTuple):
    """What the tasks of a report have cost besides their work, in sum.

    Attributes:
        stalled_s: the part of their durations in which they waited for files.
        serving_s: the processor time that those files took on the caller's device.
    """

    stalled_s: float = 0.0
    serving_s: float = 0.0

    def deduct_from(self, seconds: Sequence[float]) -> Sequence[float]:
        """Return how long tasks with these durations have worked."""
        if not self.stalled_s:
            return seconds
        share = max(0.0, 1 - self.stalled_s / max(1e-9, sum(seconds)))
        return [each * share for each in seconds]


NO_COSTS: Final = TaskCosts()


def has_only_first_tasks(holder: Holder) -> bool:
    """Return whether each task that a peer has finished may have been the first of its process."""
    return 0 < holder.rate.whole.count <= holder.slots


def learn_costs(forecast: Forecast, batch: GivenBatch, seconds: Sequence[float], costs: TaskCosts, now: float) -> None:
    """Measure the costs of a peer by a report on one of its batches. Call this before the items are settled."""
    holder = batch.owner
    if holder is forecast.home or is_outsider(holder.peer):  # a lender's results are held back for verification
        return
    link_s, is_first = costs.stalled_s / len(seconds) / batch.sharers, not batch.started_at >= holder.costs.proven_at
    batch.stall, batch.stalled_until = NO_STALL, -math.inf
    if not forecast.config.item_bytes and (not is_first or link_s < forecast.link_s(holder)):
        holder.costs.add_link(_bound_link_s(forecast, holder, link_s))
    holder.costs.add_serving(costs.serving_s / len(seconds))
    if not is_first and len(seconds) == len(batch.items):
        holder.costs.add_return(now - batch.since - sum(seconds) - forecast.round_trip_s(holder))


def learn_begin(forecast: Forecast, batch: GivenBatch, now: float) -> None:
    """Measure a link by a batch that begins now, and so has its items."""
    holder, config = batch.owner, forecast.config
    if not config.item_bytes or batch.started:
        return
    batch.ready_at = min(batch.ready_at, now)
    link_s = max(0.0, now - batch.slot_at - forecast.round_trip_s(holder)) / len(batch.items) / batch.sharers
    if batch.slot_at == batch.given_at or link_s > forecast.link_s(holder):  # otherwise they came while it was queued
        holder.costs.add_link(_bound_link_s(forecast, holder, link_s))


def learn_stall(forecast: Forecast, batch: GivenBatch, stall: Stall, now: float) -> None:
    """Note that the running task of a batch is waiting for files. It counts as waiting until a report is missed."""
    holder = batch.owner
    waited_s = min(stall.waited_s, now - batch.given_at)  # a worker's figures may be anything
    stall = Stall(waited_s, stall.is_startup, min(stall.interval_s, waited_s))
    batch.stall, holder.free_at = stall, None
    batch.stalled_until = now + _REPORT_SLACK * stall.interval_s
    if stall.is_startup:
        holder.costs.add_start(now - stall.waited_s)
    else:
        _learn_least_wait(forecast, batch, stall.waited_s, now)


def learn_quiet_tasks(forecast: Forecast, holder: Holder, now: float) -> None:
    """Bound the link of a peer without results by its tasks that would have reported a stall by now, and have not."""
    batches = holder.running.values()
    if holder.has_results or forecast.config.item_bytes or any(batch.stall is not NO_STALL for batch in batches):
        return
    if quiet := sum(now - batch.started_at > 2 * BACKLOG_S for batch in batches):
        holder.costs.link_s = min(forecast.link_s(holder), BACKLOG_S / quiet / 2)


def learn_return(forecast: Forecast, batch: GivenBatch, now: float) -> None:
    """Note that a peer has returned a batch that it could not begin although it had a slot."""
    if batch.started or not batch.owner.has_results:
        batch.owner.costs.add_failed_start(batch.slot_at, now)
    if not batch.started and forecast.config.item_bytes:
        _learn_least_wait(forecast, batch, (now - batch.slot_at) / len(batch.items), now)


def _learn_least_wait(forecast: Forecast, batch: GivenBatch, waited_s: float, now: float) -> None:
    holder = batch.owner
    batch.sharers = max(batch.sharers, len(holder.list_waiting(now)))
    holder.costs.link_s = max(forecast.link_s(holder), _bound_link_s(forecast, holder, waited_s / batch.sharers))


def _bound_link_s(forecast: Forecast, holder: Holder, link_s: float) -> float:
    """A long wait for items that are known to be small is that for a new process."""
    config = forecast.config
    slowest_s = _LINK_RATIO_MAX * config.send_s * forecast.slowdown(holder) if config.item_bytes else math.inf
    return min(max(link_s, config.send_s / _LINK_RATIO_MAX), slowest_s)


def learn_pace(forecast: Forecast, holder: Holder, seconds: Sequence[float], works: Sequence[float] | None) -> None:
    """Measure the pace of a peer by how long finished tasks have worked."""
    rates = forecast.rates
    if has_only_first_tasks(holder) and holder.rate.count:
        slowest_s = max(seconds) if works is None else max(map(operator.truediv, seconds, works))
        if slowest_s * max(REFUTING_RATIO, math.exp(REFUTING_RATIO * rates.sigma)) < math.exp(holder.rate.mean):
            for other in filter(has_only_first_tasks, forecast.holders):  # all run the same program
                rates.forget_samples(other.rate)
    rates.observe(holder.rate, seconds, works)


def expire_measurements(forecast: Forecast, item_work: float, now: float, *, is_new_round: bool = False) -> None:
    """Judge idle peers by their scores again, once another try costs little.

    Args:
        is_new_round: the caller has sent more items after it had all results. One that loops repays a try at once.
    """
    latest = max((holder.costs.active_at for holder in forecast.working()), default=now)
    for holder in forecast.working():
        is_measured = holder.rate.count or holder.costs.link_s
        if holder.held or not is_measured or is_outsider(holder.peer) or not forecast.rates.measured:
            continue
        # All peers are served by one device.
        cost_s = max(forecast.turnaround_s(holder, item_work), forecast.serving_s(holder) * forecast.slots)
        patience = EXPIRY_RATIO
        if has_only_first_tasks(holder) and forecast.pays(holder, now):
            patience = 0.0 if is_new_round else 1.0
        elif is_new_round and not holder.has_results:
            patience = 1.0  # its items may have waited for a new process, and not for its link
        if holder.costs.active_at < latest and now - holder.costs.active_at >= patience * cost_s:
            forecast.rates.forget_samples(holder.rate)
            holder.costs.forget()
