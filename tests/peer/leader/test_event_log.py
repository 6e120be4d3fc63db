"""The event log of a job: numbered over all leaders, bounded, and without progress that is outdated."""

from meshwit import events
from meshwit.peer.leader.progress import event_log
from meshwit.peer.leader.progress.event_log import EventLog


def progressed(step, done):
    return events.Progressed(at=0.0, step=step, done=done, failed=0, total=9, rate=0.0)


def test_events_are_ordered_across_leaders():
    log = EventLog()
    first = [log.add(events.Traced(at=0.0, text=str(x), line=1), epoch=0) for x in range(3)]
    later = [log.add(events.Traced(at=0.0, text=str(x), line=1), epoch=2) for x in range(3)]
    numbers = [each.number for each in (*first, *later)]
    assert numbers == sorted(set(numbers)) and numbers[0] > 0
    assert log.after(0) == [*first, *later]
    assert log.after(first[-1].number) == later
    assert log.after(numbers[-1]) == []


def test_keeps_only_latest_step_progress():
    log = EventLog()
    for done in range(50):
        log.add(progressed(1, done), 0)
        log.add(events.LanesChanged(at=0.0, lanes=()), 0)
    other = log.add(progressed(2, 1), 0)
    assert [(each.step, each.done) for each in log.after(0)] == [(1, 49), (2, 1)]
    assert log.after(0)[-1] == other


def test_oldest_events_are_evicted(monkeypatch):
    monkeypatch.setattr(event_log, "EVENTS_MAX", 10)
    monkeypatch.setattr(event_log, "TEXT_CHARS_MAX", 100)
    log = EventLog()
    for x in range(30):
        log.add(events.Traced(at=0.0, text=str(x), line=1), 0)
    assert [each.text for each in log.after(0)] == [str(x) for x in range(20, 30)]
    log.add(events.Traced(at=0.0, text="x" * 99, line=1), 0)
    assert len(log.after(0)) == 1
