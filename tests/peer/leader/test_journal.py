"""The journal keeps the first result, drops the items of a completed step, and tracks uncertain items."""

from meshwit.lang.control import Failure
from meshwit.peer.leader.script.journal import Answer, Journal


def test_first_result_wins():
    """If two leaders computed the same call, the remaining one keeps the answer that it has built upon."""
    journal = Journal()
    journal.record((1, 1), Answer(1))
    journal.record((1, 1), Answer(3))
    assert journal.answer((1, 1)) == Answer(1)
    journal.record_items((2, 1), [0], ["first"])
    journal.record_items((2, 1), [0, 1], ["second", "second"])
    assert journal.items((2, 1)) == {0: "first", 1: "second"}
    journal.record_items((2, 1), [1, 2], ["third", "third"])
    journal.record_items((2, 1), [2**64 - 1], ["of no step"])
    assert journal.items((2, 1)) == {0: "first", 1: "second", 2: "third"}


def test_items_are_dropped_on_success_and_kept_on_failure():
    """Partial results stay readable."""
    journal = Journal()
    journal.record_items((1, 1), [0], [5])
    journal.record_items((1, 2), [0], [6])
    assert journal.unfinished() == {(1, 1): {0: 5}, (1, 2): {0: 6}}
    journal.record((1, 1), Answer([5, 6]))
    journal.record((1, 2), Answer(failure=Failure("no")))
    assert journal.unfinished() == {(1, 2): {0: 6}}


def test_null_is_a_result():
    journal = Journal()
    journal.record((1, 1), Answer(None))
    assert journal.answer((1, 1)) == Answer(None)
    assert journal.answer((1, 2)) is None


def test_late_items_are_ignored():
    """A log that was behind may still deliver results of a step that has ended."""
    journal = Journal()
    journal.record((1, 1), Answer([5]))
    journal.record_items((1, 1), [0], [5])
    assert journal.items((1, 1)) == {}


def test_concluded_step_returns_its_items():
    journal = Journal()
    journal.record_items((1, 1), [2, 0, 9], ["c", "a", "beyond"])
    assert (journal.conclusion((1, 1), 3), journal.settled((1, 1))) == (None, False)
    journal.conclude((1, 1))
    journal.conclude((1, 2), Failure("no"))
    assert journal.conclusion((1, 1), 3) == Answer(["a", None, "c"])
    assert journal.conclusion((1, 2), 3) == Answer(failure=Failure("no"))
    assert journal.settled((1, 1)) and journal.settled((1, 2))


def test_first_wait_deadline_wins():
    journal = Journal()
    journal.sleep((1, 1), 5.0)
    journal.sleep((1, 1), 6.0)
    assert (journal.until((1, 1)), journal.until((1, 2))) == (5.0, None)


def test_intent_without_result_is_uncertain():
    journal = Journal()
    journal.intend((1, 1), [0, 1, 2, 3], "den")
    journal.intend((1, 1), [3], "attic")
    journal.record_items((1, 1), [1], ["done"])
    assert journal.uncertain((1, 1)) == {0: "den", 2: "den", 3: "attic"}
    assert journal.undecided() == [((1, 1), [0, 2], "den"), ((1, 1), [3], "attic")]
    journal.decide((1, 1), [0], again=True)
    journal.decide((1, 1), [2], again=False)
    assert (journal.uncertain((1, 1)), journal.skipped((1, 1))) == ({3: "attic"}, [2])


def test_decision_covers_earlier_intents():
    journal = Journal()
    journal.intend((1, 1), [0], "den")
    journal.decide((1, 1), [0], again=True)
    journal.intend((1, 1), [0], "attic")
    assert journal.uncertain((1, 1)) == {0: "attic"}


def test_completed_command_is_not_uncertain():
    journal = Journal()
    journal.intend((1, 1), [0], "den")
    journal.intend((1, 2), [0], "den")
    journal.record((1, 1), Answer(5))
    journal.conclude((1, 2), Failure("no"))
    assert journal.undecided() == []
