"""A follower gets each trace once, whoever leads the job."""

from meshwit.events import EPOCH_BITS, Traced
from meshwit.peer.control.repeated_traces import WithoutRepeats


def test_only_traces_that_earlier_leaders_told_are_left_out():
    told = []
    take = WithoutRepeats(lambda event: told.append(event.text))
    for epoch, texts in enumerate(["aab", "a", "abaac"], 1):
        for text in texts:
            take(Traced(text, 1, at=0.0, number=epoch << EPOCH_BITS))
    assert "".join(told) == "aabac"
