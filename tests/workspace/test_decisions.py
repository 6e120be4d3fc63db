"""The cores: which attempts count, and where the others are repeated."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.workspace.commits.rerun_placement import FIRST_COURSE, RepeatPolicy, RunPlace
from meshwit.workspace.commits.validation import Approval, Attempt, CurrentPath, FileAction, validate
from meshwit.workspace.entries import ABSENT_ENTRY, CopyFindings, EntryKind, PathEntry

OLD, NEWER = (PathEntry(EntryKind.FILE, None, 0o644, size, size) for size in (4, 8))
WRITE, APPEND = PathEntry(EntryKind.FILE, b"new", 0o644), PathEntry(EntryKind.APPENDED, b"new", 0o644)
ACCEPTED = Approval({}, set())


def judge(change, seen, now, *, is_read=False, **fields):
    attempt = Attempt({b"f": change}, {b"f": seen}, CopyFindings(read=[b"f"] * is_read), **fields)
    verdict = validate(attempt, {b"f": CurrentPath(now)})
    return verdict.reason if isinstance(verdict, Discard) else verdict.actions.get(b"f")


@pytest.mark.parametrize(
    ("change", "seen", "now", "is_read", "expected"),
    [
        (WRITE, OLD, OLD, True, FileAction.PUT),
        (WRITE, OLD, NEWER, True, DiscardReason.CONFLICT),
        (WRITE, OLD, NEWER, False, FileAction.KEEP_BOTH),
        (WRITE, ABSENT_ENTRY, NEWER, False, DiscardReason.CONFLICT),
        (WRITE, PathEntry(EntryKind.OMITTED), OLD, False, DiscardReason.UNSENT),
        (APPEND, OLD, NEWER, False, FileAction.APPEND),
        (APPEND, OLD, NEWER, True, DiscardReason.CONFLICT),
        (APPEND, OLD, ABSENT_ENTRY, False, DiscardReason.CONFLICT),
        (ABSENT_ENTRY, OLD, OLD, False, FileAction.DELETE),
        (ABSENT_ENTRY, OLD, NEWER, False, DiscardReason.CONFLICT),
        (ABSENT_ENTRY, ABSENT_ENTRY, OLD, False, DiscardReason.CONFLICT),
    ],
)
def test_a_change_meets_the_current_file(change, seen, now, is_read, expected):
    assert judge(change, seen, now, is_read=is_read) is expected


def test_an_unfinished_run_replaces_no_other_spelling():
    attempt = Attempt({b"a.JPG": ABSENT_ENTRY, b"a.jpg": WRITE}, {b"a.JPG": OLD})
    current = {b"a.JPG": CurrentPath(OLD), b"a.jpg": CurrentPath(OLD, listed_as=b"a.JPG")}
    assert validate(attempt, current).actions == {b"a.JPG": FileAction.DELETE, b"a.jpg": FileAction.PUT}
    assert isinstance(validate(attempt._replace(is_finished=False), current), Discard)


@pytest.mark.parametrize(("target", "is_valid"), [(b"sent", True), (b".env", False), (b"big", False), (b"d", False)])
def test_attack_link_to_unsent_file(target, is_valid):
    seen = {b"sent": OLD, b"big": PathEntry(EntryKind.OMITTED), b"d": PathEntry(EntryKind.FOLDER)}
    attempt = Attempt({b"out": PathEntry(EntryKind.LINK, target)}, seen, is_trusted=False)
    assert isinstance(validate(attempt, {b"out": CurrentPath()}), Approval) == is_valid


def test_a_deletion_needs_an_output_of_a_similar_name():
    def check(output):
        attempt = Attempt({b"in/a.wav": ABSENT_ENTRY, output: WRITE}, {b"in/a.wav": OLD}, checks_deletions=True)
        current = dict.fromkeys(attempt.paths, CurrentPath()) | {b"in/a.wav": CurrentPath(OLD)}
        return validate(attempt, current | {b"in": CurrentPath(PathEntry(EntryKind.FOLDER))})

    assert isinstance(check(b"out/a.flac"), Approval)
    assert check(b"report").reason is check(b"in/report").reason is DiscardReason.DELETION


PATHS = st.sampled_from([b"a", b"A", b"d", b"d/a", b".h", b".h/a"])
ENTRIES = st.builds(
    PathEntry,
    kind=st.sampled_from(EntryKind),
    content=st.sampled_from([None, b"", b"x"]),
    size=st.integers(0, 1),
    modified_ns=st.integers(0, 1),
    is_file=st.booleans(),
    source=st.just(b"") | PATHS,
    age_ns=st.just(0),
)


@pytest.mark.slow
@given(st.dictionaries(PATHS, ENTRIES), st.dictionaries(PATHS, ENTRIES), st.dictionaries(PATHS, ENTRIES), st.booleans())
def test_arbitrary_replies_are_safe(changes, seen, now, is_finished):
    attempt = Attempt(changes, seen, CopyFindings(read=list(now)), is_finished=is_finished)
    verdict = validate(attempt, {path: CurrentPath(now.get(path, ABSENT_ENTRY)) for path in attempt.paths})
    for path, action in verdict.actions.items() if isinstance(verdict, Approval) else ():
        removed = [path] * (action in (FileAction.PUT, FileAction.MOVE, FileAction.DELETE))
        for gone in removed + [changes[path].source] * (action is FileAction.MOVE):
            if now.get(gone, ABSENT_ENTRY).kind is EntryKind.FILE:
                assert (seen[gone].size, seen[gone].modified_ns) == (now[gone].size, now[gone].modified_ns)


@given(st.lists(st.tuples(st.sampled_from(DiscardReason), st.booleans()), min_size=20, max_size=20), st.booleans())
def test_every_run_ends(discards, has_home):
    policy, course = RepeatPolicy(lambda paths: True), FIRST_COURSE
    policy.has_home = has_home
    for number, (reason, is_home) in enumerate(discards):
        attempt = Attempt({}, {}, is_home=has_home and (is_home or course.place > RunPlace.ANYWHERE))
        if (course := policy.plan_repeat(course, Discard(reason, "", [b"%d" % number]), attempt, "other")) is None:
            return
    raise AssertionError("it was repeated 20 times")


@pytest.mark.parametrize("has_home", [True, False])
def test_a_run_that_needs_more_than_files_keeps_its_paths_if_it_can(has_home):
    policy = RepeatPolicy(lambda paths: True)
    policy.has_home = has_home
    course = policy.plan_repeat(FIRST_COURSE, Discard(DiscardReason.NO_VIEW, ""), Attempt({}, {}), "other")
    assert (course.may_view, course.may_respell) == (False, not has_home)


def test_failure_counts_once_reproduced_locally():
    policy = RepeatPolicy(lambda paths: True)
    policy.accept(FIRST_COURSE, Attempt({}, {}), ACCEPTED, "other", "no match")
    assert policy.must_check("no match")
    policy.accept(FIRST_COURSE, Attempt({}, {}, is_home=True), ACCEPTED, "home", "no match")
    assert not policy.must_check("no match") and policy.must_check("no module")


@pytest.mark.parametrize(("successes", "tolerated"), [(0, 0), (1, 2)])
def test_a_device_that_fails_alone_is_left_out(successes, tolerated):
    policy = RepeatPolicy(lambda paths: True)
    for _ in range(successes):
        policy.accept(FIRST_COURSE, Attempt({}, {}), ACCEPTED, "other", None)
    for _ in range(tolerated + 1):
        assert not policy.left_out
        course = policy.plan_repeat(FIRST_COURSE, Discard(DiscardReason.FAILURE, ""), Attempt({}, {}), "other")
        policy.accept(course, Attempt({}, {}, is_home=True), ACCEPTED, "home", None)
    assert list(policy.left_out) == ["other"] and policy.start.place is RunPlace.ANYWHERE
