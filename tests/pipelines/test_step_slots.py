"""Which steps of a build start here, and which on other devices."""

import time

from meshwit.client.builds.step_slots import StepClaim, StepSlots


def claim_all(slots, count, *, may_leave=True):
    """Return claims that have each waited for a moment."""
    claims = [StepClaim("cc", may_leave) for _ in range(count)]
    for claim in claims:
        claim.granted.wait = lambda _: False
        slots.acquire(claim, should_stop=lambda: True)
    return claims


def count_places(claims):
    granted = [claim for claim in claims if claim.granted.is_set()]
    return sum(not claim.is_away for claim in granted), sum(claim.is_away for claim in granted)


def test_steps_fill_this_device_first():
    slots = StepSlots(2, lambda: 2)
    claims = claim_all(slots, 2)
    assert count_places(claims) == (2, 0)
    assert count_places(claims + claim_all(slots, 3)) == (2, 2)


def test_a_step_that_must_stay_gets_the_next_slot_here():
    slots = StepSlots(1, lambda: 0)
    first, second = claim_all(slots, 2)
    (staying,) = claim_all(slots, 1, may_leave=False)
    first.since -= 1
    slots.release(first)
    assert staying.granted.is_set() and not second.granted.is_set()
    staying.since -= 1
    slots.release(staying)
    assert second.granted.is_set()


def test_a_cancelled_step_leaves_its_turn_to_the_next():
    slots = StepSlots(1, lambda: 0)
    first, cancelled, last = claim_all(slots, 3)
    first.since -= 1
    for claim in cancelled, cancelled, first:
        slots.release(claim)
    assert last.granted.is_set() and not cancelled.granted.is_set()


def test_long_steps_leave_although_the_first_one_was_short():
    slots = StepSlots(2, lambda: 16)
    (short,) = claim_all(slots, 1)
    short.since = time.monotonic() + 60
    slots.release(short)
    claims = claim_all(slots, 19)
    time.sleep(0.3)
    slots.release(claims.pop())
    assert count_places(claims) == (3, 15)
