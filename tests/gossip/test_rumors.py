"""News: only the latest, the least sent first, each a limited number of times, never back to its sender."""

from meshwit.gossip.messages import MemberClaim
from meshwit.gossip.rumors import ITEMS_MAX, Rumors


def claim(number: int, incarnation: int = 1) -> MemberClaim:
    return MemberClaim(number.to_bytes(20, "big"), 1, incarnation)


def pick(
    rumors: Rumors, peer: str = "ben", room: int = 1000, transmits: int = 3, quiet: int = 3, **more
) -> list[MemberClaim]:
    picked = rumors.pick(peer, room, transmits, quiet, 10, **more)
    return [] if picked is None else picked.claims


def test_transmissions_are_limited():
    rumors = Rumors()
    rumors.add(("", "a"), claim(1), True)
    assert [len(pick(rumors)) for _ in range(5)] == [1, 1, 1, 0, 0]
    assert len(rumors) == rumors.pushed == 0


def test_newer_rumor_replaces_older():
    rumors = Rumors()
    rumors.add(("", "a"), claim(1, 1), True)
    rumors.add(("", "a"), claim(1, 2), True)
    assert pick(rumors) == [claim(1, 2)]
    assert len(rumors) == 1


def test_least_sent_goes_first():
    rumors = Rumors()
    rumors.add(("", "a"), claim(1), True)
    pick(rumors)
    rumors.add(("", "b"), claim(2), True)
    assert pick(rumors, room=40) == [claim(2)]


def test_newest_wins_ties():
    """News must not wait behind a burst of joining members."""
    rumors = Rumors()
    for number in range(50):
        rumors.add(("", str(number)), claim(number), True)
    rumors.add(("", "news"), claim(99), True)
    assert pick(rumors, room=40) == [claim(99)]


def test_rumor_is_not_sent_to_its_source():
    rumors = Rumors()
    rumors.add(("", "a"), claim(1), True, reported_by="ben")
    assert pick(rumors, "ben") == []
    assert pick(rumors, "cleo") == [claim(1)]


def test_piggyback_rumors_are_not_pushed():
    rumors = Rumors()
    rumors.add(("a", "load"), claim(1), False)
    assert rumors.pushed == 0
    assert pick(rumors, only_pushed=True) == []
    assert pick(rumors) == [claim(1)]


def test_repeated_piggyback_rumor_is_sent_less():
    rumors = Rumors()
    rumors.add(("a", "load"), claim(1), False)
    for peer in ("cleo", "dora"):
        rumors.mark_known(("a", "load"), peer)
    assert [len(pick(rumors)) for _ in range(2)] == [1, 0]


def test_fully_spread_rumor_is_dropped():
    rumors = Rumors()
    rumors.add(("", "a"), claim(1), True)
    for number in range(10):
        rumors.mark_known(("", "a"), f"p{number}")
    assert pick(rumors, "p1") == []
    assert len(rumors) == 0


def test_queue_is_bounded():
    rumors = Rumors()
    for number in range(ITEMS_MAX + 5):
        rumors.add(("", str(number)), claim(number), True)
    assert len(rumors) == rumors.pushed == ITEMS_MAX
