"""Waits of a script end in the order of their times; dropped ones never do."""

from meshwit.peer.leader.job_leader import ScriptWaits


def test_waits_end_in_order_and_once():
    waits = ScriptWaits()
    for number, (path, end) in enumerate([((1,), 3.0), ((2,), 1.0), ((3,), 1.0), ((4,), 2.0)]):
        waits.begin(path, end, number)
    waits.drop((4,))
    assert waits.next_end() == 1.0
    assert waits.take_due(0.5) == []
    assert waits.take_due(2.5) == [(2,), (3,)]
    assert waits.take_due(3.0) == [(1,)]
    assert waits.next_end() is None
