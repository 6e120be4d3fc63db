"""A caller recalls no more runs than it can start."""

import pytest

from meshwit.peer.worker.slot_reservations import RESERVATION_S, SlotReservations


@pytest.mark.parametrize(("idle", "recalled"), [(-3, 0), (0, 0), (1, 1), (4, 4)])
def test_each_idle_slot_recalls_one_of_many_stalled_runs(idle, recalled):
    reservations = SlotReservations()
    assert sum(reservations.reserve(idle, 0.01 * run) for run in range(47)) == recalled
    assert not reservations.has_unreserved(idle, 1.0)


def test_a_slot_recalls_again_after_its_run():
    reservations = SlotReservations()
    assert reservations.reserve(1, 0.0)
    reservations.note_batch()
    assert not reservations.reserve(0, 1.0)
    assert reservations.reserve(1, 2.0)


def test_a_run_that_never_arrives_loses_its_slot():
    reservations = SlotReservations()
    assert reservations.reserve(1, 0.0)
    assert reservations.reserve(1, RESERVATION_S)
