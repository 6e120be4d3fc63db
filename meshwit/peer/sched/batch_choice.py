"""Chooses the next batch of a peer: which items, how many, or none for now.

Guided self-scheduling (Polychronopoulos and Kuck 1987) gives each idle processor its share of the remaining work.
Factoring (Hummel, Schonberg and Flynn 1992) gives half of it, so that assigned work can still be evened out. Weighted
factoring (Hummel, Schmidt, Uma and Wein 1996) weights the shares by speed. In addition, here:

- A batch holds about 50 ms of work at most. It is larger only if so many slots report that messages would overload the
  leader. So with few peers factoring matters only at the end, with a thousand from the beginning.
- Each slot has one waiting batch besides the running one, so that it never waits for a message. It has none if tasks
  are so long that the delay does not matter and a late decision is worth more (`Forecast.prefetches`).
- With estimates the longest item comes first (Graham's LPT rule 1969), but never an item that would end on this peer
  after the whole step could have ended. Then the longest that fits is chosen.
- At the end a peer gets no item that it would finish after the others could have finished all (`Forecast.needed`). So a
  slow peer does not delay a step of similar items. With unknown lengths it may still draw a long one.
"""

from collections.abc import Sequence

from meshwit.peer.sched.assignments import Holder, Reason
from meshwit.peer.sched.forecast import Forecast

_FIRST_BATCHES = 128
"""The first batch, chosen before any speed is known, is one of at least this many per slot."""


class BatchChoice:
    """Chooses for one peer at a time.

    Args:
        forecast: speeds of the peers, and the pending items.
        shrinking: batches shrink towards the end (Adaptive); otherwise they have equal length (Queued).
        singly: batches hold one item, and none waits: a peer has begun every item that it has.
    """

    declines_max = 4
    """After this many peers that get nothing, slower ones are not tried: they would get nothing either."""

    def __init__(self, forecast: Forecast, *, shrinking: bool, singly: bool = False) -> None:
        self._forecast = forecast
        self._shrinking = shrinking
        self._singly = singly

    def has_room(self, holder: Holder, now: float) -> bool:
        """True if the peer may get another batch."""
        has_slot = not holder.frozen and holder.held < self.ahead(holder) * holder.slots
        return has_slot and self._forecast.pays(holder, now) and not self._forecast.is_link_full(holder, now)

    def ahead(self, holder: Holder) -> int:
        """Batches per slot of a peer: a running one, and usually a waiting one."""
        return 2 if not self._singly and self._forecast.prefetches(holder) else 1

    def choose(self, holder: Holder, now: float) -> tuple[Sequence[int], float, Reason] | None:
        """Take the next batch of a peer from the pending items.

        Returns:
            Its items, their work and the reason; None if the peer gets nothing now.
        """
        forecast, pending = self._forecast, self._forecast.pending
        if not pending.count:
            return None
        work, count_max = self._size(holder)
        if pending.estimated:
            return self._choose_by_length(holder, work, count_max, now)
        items = max(1, int(min(work, count_max, pending.count)))
        # Its own start-up does not count: an item lets it warm up, and is taken back if that takes too long.
        if not any(forecast.needed(holder, forecast.end_if_ready(holder, size, now), now) for size in {1, items}):
            return None
        reason = Reason.SHARE if forecast.rates.measured else Reason.LEARNING
        return *pending.take(pending.head, items, count_max), reason

    def _choose_by_length(
        self, holder: Holder, work: float, count_max: int, now: float
    ) -> tuple[Sequence[int], float, Reason] | None:
        forecast, pending = self._forecast, self._forecast.pending
        longest = pending.head_work()
        free, end = forecast.free_at(holder, now)[0], forecast.end_if_ready(holder, longest, now)
        pace = (end - free) / longest
        others = forecast.speed - holder.slots / forecast.pace_s(holder)
        if others * (end - now) < pending.work:
            return *pending.take(pending.head, work, count_max), Reason.LONGEST
        step_end = forecast.end(now)
        room = (step_end - free) / pace
        if longest <= room or end <= forecast.soonest_elsewhere(holder, longest, now):
            return *pending.take(pending.head, min(work, room), count_max), Reason.LONGEST
        position = pending.first_within(room)
        if position is not None:
            return *pending.take(position, min(work, room), count_max), Reason.FITS
        if forecast.needed(holder, free + pending.last_work() * pace, now):
            return *pending.take(pending.last, 0.0, 1), Reason.END_GAME
        return None

    def _size(self, holder: Holder) -> tuple[float, int]:
        """The work of a batch, and its maximum number of items."""
        forecast, config = self._forecast, self._forecast.config
        if self._singly:
            return 0.0, 1
        if not holder.rate.count and (forecast.rates.measured or forecast.link_s(holder)):
            return 0.0, 1  # it may be slow, or fail every item
        if not forecast.rates.measured:
            first = forecast.pending.count // (_FIRST_BATCHES * max(1, forecast.slots))
            return float("inf"), max(1, min(first, config.batch_items_max))
        message_s = 2 * config.message_s * forecast.slots
        pace = forecast.pace_s(holder)
        by_time = max(config.batch_s, message_s / config.load_max, 2 * forecast.round_trip_s(holder)) / pace
        if self._shrinking:
            share = forecast.pending.work / pace / max(1e-12, forecast.speed)
            by_time = min(by_time, max(share / 2, max(config.batch_min_s, message_s) / pace))
        return by_time, min(config.batch_items_max, max(1, forecast.rates.measured * config.growth))
