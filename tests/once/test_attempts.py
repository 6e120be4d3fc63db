"""The core that decides about attempts, and what the policy learns from it."""

import graphlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.attempts.causes import UNCHECKED_FAILURE, Discard, DiscardReason
from meshwit.attempts.claims import GRANTED, ClaimKind, ConnectionClaim, SharedFiles
from meshwit.attempts.verdicts import AttemptVerdict, judge
from meshwit.named_paths.network_tools import starts_network_tool
from meshwit.workspace.commits.rerun_placement import FIRST_COURSE, RepeatPolicy, RunPlace
from meshwit.workspace.commits.validation import Attempt

LOCKED = ConnectionClaim(shared=[b"lock"])


@pytest.mark.parametrize("reason", DiscardReason)
def test_only_an_attempt_that_has_not_connected_is_repeated(reason):
    assert judge(Discard(reason, ""), has_connected=False) is AttemptVerdict.REPEATS
    assert judge(Discard(reason, ""), has_connected=True) is AttemptVerdict.FAILS


def test_an_unconfirmed_cause_does_not_fail_a_connected_attempt():
    assert judge(UNCHECKED_FAILURE, has_connected=True) is AttemptVerdict.COUNTS


def test_the_later_of_two_items_that_report_a_file_is_stopped():
    files = SharedFiles()
    assert files.admit(1, "a", LOCKED, has_home=True) == GRANTED
    assert files.admit(2, "b", ConnectionClaim(shared=[b"other"]), has_home=True) == GRANTED
    assert files.admit(3, "c", LOCKED, has_home=True).refusal.paths == [b"lock"]
    for attempt in (1, 2):
        assert files.admit(4, "c", ConnectionClaim(ClaimKind.STARTING), has_home=True) is None
        files.end(attempt)
    assert files.admit(4, "c", ConnectionClaim(ClaimKind.STARTING), has_home=True) == GRANTED


def test_a_retry_does_not_share_with_its_earlier_attempt():
    files = SharedFiles()
    for attempt in (1, 2):
        assert files.admit(attempt, "a", LOCKED, has_home=True) == GRANTED
        files.end(attempt)
    assert files.cause is None


def test_the_next_holder_of_a_lock_gets_what_the_last_has_written():
    files, locking = SharedFiles(), ConnectionClaim(ClaimKind.LOCKING, [b"lock"])
    assert files.admit(1, "a", locking, has_home=True) == GRANTED
    assert files.admit(2, "b", locking, has_home=True) is None
    files.admit(1, "a", ConnectionClaim(ClaimKind.PASSING, files={b"count": b"1"}), has_home=True)
    files.end(1)
    assert files.admit(2, "b", locking, has_home=True).files == {b"count": b"1"}


@given(
    st.lists(st.tuples(st.integers(0, 3), st.sets(st.sampled_from([b"a", b"b", b"c"])), st.booleans())), st.booleans()
)
def test_no_two_attempts_hold_one_file_and_some_attempt_can_always_go_on(events, has_home):
    files, held, waiting = SharedFiles(), {}, {}
    for attempt, paths, ends in events:
        paths = waiting.pop(attempt, paths)
        kind = ClaimKind.LOCKING if attempt in held else ClaimKind.PRIVATE
        answer = files.admit(attempt, attempt, ConnectionClaim(kind, sorted(paths)), has_home=has_home)
        if answer is None:
            waiting[attempt] = paths
        elif answer.refusal is None:
            assert not any(paths & theirs for other, theirs in held.items() if other != attempt)
            held[attempt] = held.get(attempt, set()) | paths
        if answer is not None and (ends or answer.refusal):
            files.end(attempt)
            held.pop(attempt, None)
        blockers = {one: {other for other in held if other != one and held[other] & waiting[one]} for one in waiting}
        graphlib.TopologicalSorter(blockers).prepare()  # it raises for a cycle


def test_an_attempt_with_files_of_its_own_waits_for_a_lock():
    files, locking = SharedFiles(), ConnectionClaim(ClaimKind.LOCKING, [b"lock"])
    for attempt in (1, 2):
        files.admit(attempt, attempt, ConnectionClaim(shared=[b"own%d" % attempt], folders=[b"out"]), has_home=True)
    assert files.admit(1, 1, locking, has_home=True) == GRANTED
    assert files.admit(2, 2, locking, has_home=True) is None


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("curl -d @a.txt $URL", True),
        ("gzip a && timeout 9 /usr/bin/scp a.gz host:", True),
        ("sh -c 'cat a | ssh host wc'", True),
        ("grep -c curl a.log", False),
        ('grep "ssh login" logs/http', False),
    ],
)
def test_a_network_tool_counts_only_as_a_program(command, expected):
    assert starts_network_tool(command) == expected


@pytest.mark.parametrize(("has_home", "place"), [(True, RunPlace.IN_PLACE), (False, RunPlace.ALONE)])
def test_after_a_connected_run_has_failed_over_a_file_the_others_share_it(has_home, place):
    policy = RepeatPolicy(lambda _: True)
    policy.has_home = has_home
    policy.learn_from_failure(FIRST_COURSE, Discard(DiscardReason.CONFLICT, "", [b"f"]), Attempt({}, {}), "other")
    assert (policy.start.place, policy.start.takes_turns, policy.contested) == (place, not has_home, b"f")
