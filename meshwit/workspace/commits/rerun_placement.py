"""Decides where a run is repeated after its attempt was discarded, and learns from that for the whole job. Core.

Each repeat either sends more files or moves to a safer `RunPlace`, and the last place is always valid. So every run
ends. What several runs needed is given to later ones from the start, so that a job is not computed twice.
"""

import enum
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.attempts.verdicts import confines_job
from meshwit.workspace.commits.validation import Approval, Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, Content, EntryKind
from meshwit.workspace.observations import ListingUse

SAME_PLACE_MAX: Final = 2
"""Repeats with more or fresher files before a run moves on. Each can cost the whole time of the run."""
PATTERN_MIN: Final = 2
"""Runs that must need the same thing before it counts for the job."""
REVISIONS_MAX: Final = 5
"""In each revision, all waiting runs may be returned once. That gains nothing if each run misses a file of its own."""
CONTRADICTIONS_MAX: Final = 3
"""A device that has had successes is left out after this many failures that the caller's device did not share."""


_OF_DEVICE: Final = DiscardReason.PROGRAM, DiscardReason.PROCESSOR, DiscardReason.SERVING


class RunPlace(enum.IntEnum):
    """Where an attempt runs, from the fastest to the safest."""

    ANYWHERE = 0
    HOME = 1
    """In a complete copy on the caller's device."""
    ALONE = 2
    """Also with fresh files, and no other run changes the contested ones meanwhile."""
    IN_PLACE = 3
    """In the folder itself, one run at a time unless they coordinate by themselves."""


class FileUse(enum.Enum):
    """What a job's runs do to a file that they share, as a repeat has shown."""

    OVERWRITE = enum.auto()
    APPEND = enum.auto()
    UPDATE = enum.auto()
    CREATE = enum.auto()
    """They leave it alone once it exists."""
    FILL = enum.auto()
    """They write into this folder, whichever of them has made it."""


class RunCourse(NamedTuple):
    """How the next attempt of a run is made.

    Attributes:
        extra: paths that it gets besides those that it names.
        stays: its repeats at this place.
        contested: what its discarded attempt wrote to the files that conflicted.
        suspect: the device on which it failed.
        replaceable: files that its earlier tries left.
        cause: why it is no longer `ANYWHERE`; it completes "it ...".
        may_view: it may run in a file view.
        may_respell: its absolute paths may be changed to lead into a copy.
        may_share_software: its view may use the device's software mount, where reads are not observed.
        was_in_view: its discarded attempt was, so any change can conflict with its next one.
        has_company: although its place is `ALONE`, other runs have gone on.
        may_restore: its result may come from the run cache.
        suspects_cleaner: an attempt was discarded for that reason. If the next deletes old files too, they count.
        suspects_search: an attempt was discarded for accesses that another program may have made.
        revision: numbers what the job knew of the files that its runs miss. A worker returns the run unstarted if
            another of that revision has missed files there. With 0 it always starts.
        shares_files: the job's runs connect to other programs, and coordinate through a file. This one starts when
            those with private versions of that file have ended.
    """

    place: RunPlace = RunPlace.ANYWHERE
    extra: frozenset[bytes] = frozenset()
    stays: int = 0
    contested: Mapping[bytes, Content | None] = {}
    suspect: str = ""
    replaceable: frozenset[bytes] = frozenset()
    cause: str = ""
    may_view: bool = True
    was_in_view: bool = False
    has_company: bool = False
    may_restore: bool = True
    suspects_cleaner: bool = False
    suspects_search: bool = False
    may_share_software: bool = True
    may_respell: bool = True
    revision: int = 0
    shares_files: bool = False

    @property
    def takes_turns(self) -> bool:
        """Whether only one such run may work at a time."""
        return self.place is RunPlace.ALONE or (self.place is RunPlace.IN_PLACE and not self.shares_files)


FIRST_COURSE: Final = RunCourse()


class RepeatPolicy:
    """Plans the repeats of one job, and adapts the start of its later runs.

    Args:
        may_send: whether missed paths may be sent to other devices without being asked for.
        allows_repeats: if not, a run whose attempt is discarded fails.

    Attributes:
        has_home: the caller's device can run the job.
        requires_view: no run may use a copy.
        distrusts_failures: they do not count, although that device is away.
        deletes_old_files: a repeat has shown that the job's runs do so themselves, and not a cleaner.
        ignores_marks: a run here has done nothing to files that have flags or extended attributes.
        left_out: the devices that get no further runs, with the reason.
        start: the course of new runs.
        contested: the file for which `start.shares_files` was set.
    """

    def __init__(self, may_send: Callable[[Sequence[bytes]], bool], *, allows_repeats: bool = True) -> None:
        self.has_home, self.allows_repeats = True, allows_repeats
        self.requires_view = self.distrusts_failures = self.deletes_old_files = self.ignores_marks = False
        self.left_out: dict[str, str] = {}
        self.start = FIRST_COURSE._replace(revision=int(allows_repeats))
        self.contested = b""
        self.file_uses: dict[bytes, FileUse] = {}
        self._may_send = may_send
        self._missed: Counter[bytes] = Counter()
        self._confirmed: set[Hashable] = set()
        self._proven: set[str] = set()
        self._contradicted: Counter[str] = Counter()
        self._needed: Counter[RunPlace] = Counter()
        self._without_view = self._as_typed = 0

    def files_with(self, use: FileUse) -> set[bytes]:
        """The shared files that runs use in this way."""
        return {path for path, known in self.file_uses.items() if known is use}

    def must_check(self, failure: Hashable) -> bool:
        """Whether a failure in a partial copy must be repeated, because the caller's device has not had it yet."""
        return (self.has_home or self.distrusts_failures) and self.allows_repeats and failure not in self._confirmed

    def suspects_deletions(self, course: RunCourse) -> bool:
        """Whether old files that vanish in this attempt may be the work of a cleaner."""
        return not (self.deletes_old_files or course.suspects_cleaner)

    def plan_restart(self, course: RunCourse) -> RunCourse:
        """The course of a run that a worker has returned unstarted, since it was outdated."""
        self._end_revision(course)
        return self.update(self._catch_up(course))

    def _catch_up(self, course: RunCourse) -> RunCourse:
        start = self.start
        if course.place < start.place or start.shares_files > course.shares_files:
            return course._replace(place=start.place, stays=0, cause=start.cause, shares_files=start.shares_files)
        return course

    def update(self, course: RunCourse) -> RunCourse:
        """Add the files that the job has learned of since a run's last attempt was prepared."""
        if course.place < self.start.place:  # those files may have to stay at home
            return course._replace(revision=0)
        return course._replace(extra=course.extra | self.start.extra, revision=self.start.revision)

    def _end_revision(self, course: RunCourse) -> None:
        if 0 < self.start.revision <= course.revision:
            self.start = self.start._replace(revision=course.revision + 1 if course.revision < REVISIONS_MAX else 0)

    def plan_repeat(self, course: RunCourse, discard: Discard, attempt: Attempt, device: str) -> RunCourse | None:
        """The course after a discarded attempt; None if the run fails instead."""
        if attempt.missed:
            self._end_revision(course)
        if discard.reason is DiscardReason.SHARED:
            self._share_files(discard)
        has_not_started = discard.reason is DiscardReason.SHARED and attempt.observations is None
        if self.start.shares_files > course.shares_files and (self.allows_repeats or has_not_started):
            return self.update(self._catch_up(course))
        if (repeat := self._change_course(course, discard, attempt, device)) is None:
            return None
        self._missed.update(repeat.extra - course.extra)
        self._learn_paths(repeat.extra)
        return self.update(repeat)

    def learn_from_failure(self, course: RunCourse, discard: Discard, attempt: Attempt, device: str) -> None:
        """Let new runs start as this one would be repeated, if it had not connected. Each would be lost in turn."""
        if discard.reason in (DiscardReason.SHARED, DiscardReason.CONFLICT):
            self._share_files(discard)
        elif confines_job(discard) and (repeat := self._change_course(course, discard, attempt, device)):
            self._end_revision(course)
            start = self.start
            self.start = start._replace(
                place=start.place if device in self.left_out else max(start.place, repeat.place),
                extra=start.extra | repeat.extra,
                cause=start.cause or discard.detail,
                may_view=start.may_view and repeat.may_view,
                may_respell=start.may_respell and repeat.may_respell,
            )

    def _share_files(self, discard: Discard) -> None:
        if not self.start.shares_files:
            self.start = self.start._replace(shares_files=True, cause=discard.detail)
            self.contested = next(iter(discard.paths), b"")
        self.start = self.start._replace(place=RunPlace.IN_PLACE if self.has_home else RunPlace.ALONE)

    def _change_course(self, course: RunCourse, discard: Discard, attempt: Attempt, device: str) -> RunCourse | None:
        if not self.allows_repeats or course.place is RunPlace.IN_PLACE:
            return None
        if discard.reason is DiscardReason.SOFTWARE and course.may_share_software:
            self.start = self.start._replace(may_share_software=False)  # the runs of a job are alike
            return course._replace(may_share_software=False, cause=discard.detail)
        if discard.reason is DiscardReason.NO_VIEW and course.may_view:
            if self.requires_view:
                return None
            # Such a run uses more than files, for example a socket, so a second run with other paths is not harmless.
            may_respell = course.may_respell and not self.has_home
            return course._replace(may_view=False, may_respell=may_respell, cause=discard.detail)
        if discard.reason is DiscardReason.SPELLING and course.may_respell:
            return course._replace(may_respell=False, cause=discard.detail) if self.has_home else None
        is_by_access = discard.reason in (DiscardReason.OUTSIDE, DiscardReason.UNSENT)
        if is_by_access and attempt.findings.was_searched and not course.suspects_search:  # in a new copy
            return course._replace(suspects_search=True, cause=course.cause or "shared its copy with another program")
        place = self._choose_place(course, discard, attempt)
        if place is RunPlace.IN_PLACE and not (attempt.is_finished or attempt.missed):
            return None  # it would stop halfway again, and there nothing could be undone
        lacks_program = discard.reason is DiscardReason.PROGRAM and device not in self._proven
        if lacks_program or discard.reason is DiscardReason.PROCESSOR:
            self.left_out.setdefault(device, f"a run {discard.detail}")
        # There is no safer place, so a repeat helps only with more files, on another device, or alone.
        if not self.has_home:
            is_curable = place is RunPlace.ANYWHERE or discard.reason in (DiscardReason.CONFLICT, *_OF_DEVICE)
            if not is_curable or (course.stays >= SAME_PLACE_MAX and discard.reason is not DiscardReason.CONFLICT):
                return None
            place = RunPlace.ALONE if discard.reason is DiscardReason.CONFLICT else course.place
            if course.place is RunPlace.ALONE and course.stays >= SAME_PLACE_MAX:
                return None
        stays = course.stays + 1 if place is course.place else 0
        course = course._replace(place=place, stays=stays, cause=discard.detail)
        course = course._replace(may_share_software=False)  # the repeat must rule out the mount as the cause
        if discard.reason is DiscardReason.UNSENT:
            return course._replace(extra=course.extra | set(discard.paths))
        if discard.reason is DiscardReason.CONFLICT:
            written = {path: attempt.changes.get(path, ABSENT_ENTRY).content for path in discard.paths}
            return course._replace(contested=written, was_in_view=attempt.observations is not None)
        if discard.reason is DiscardReason.CLEANED:
            return course._replace(suspects_cleaner=True)
        is_suspect = discard.reason in (DiscardReason.FAILURE, *_OF_DEVICE) and not attempt.is_home
        return course._replace(suspect=device) if is_suspect else course

    def _choose_place(self, course: RunCourse, discard: Discard, attempt: Attempt) -> RunPlace:
        reason, may_stay = discard.reason, course.stays < SAME_PLACE_MAX
        if reason is DiscardReason.CONFLICT:
            is_harmless = all(self.file_uses.get(path) in (FileUse.APPEND, FileUse.CREATE) for path in discard.paths)
            is_harmless |= bool(attempt.observations and attempt.observations.was_stopped)  # it will hardly recur
            if course.place is RunPlace.ALONE:
                return RunPlace.ALONE if course.has_company else RunPlace.IN_PLACE
            return course.place if is_harmless and may_stay else RunPlace.ALONE
        if reason is DiscardReason.SERVING and attempt.is_home and may_stay:  # in a new view
            return course.place
        if reason is DiscardReason.CLEANED and not course.suspects_cleaner:  # in a new copy
            return course.place
        is_new = reason is DiscardReason.UNSENT and may_stay and not course.extra.issuperset(discard.paths)
        if attempt.is_home:
            if is_new:
                return course.place if self._may_send(discard.paths) else max(course.place, RunPlace.HOME)
            return RunPlace.IN_PLACE
        if is_new and attempt.is_trusted and self._may_send(discard.paths):
            return RunPlace.ANYWHERE
        return RunPlace.IN_PLACE if reason in (DiscardReason.SPECIAL, DiscardReason.LOCKED) else RunPlace.HOME

    def accept(self, course: RunCourse, attempt: Attempt, approval: Approval, device: str, failure: Hashable) -> None:
        """Learn from an attempt that counts. `failure` identifies how it failed; None if it succeeded."""
        if failure is None:
            self._proven.add(device)
            if course.suspect:
                self._contradict(course)
        elif attempt.is_home:
            self._confirmed.add(failure)
        self.deletes_old_files |= course.suspects_cleaner and bool(attempt.findings.swept)
        if course.place is RunPlace.ALONE:
            self.file_uses |= {
                path: _classify_use(path, earlier, attempt, approval) for path, earlier in course.contested.items()
            }
        self._learn_start(course)

    def _contradict(self, course: RunCourse) -> None:
        self._contradicted[course.suspect] += 1
        if course.suspect not in self._proven or self._contradicted[course.suspect] >= CONTRADICTIONS_MAX:
            self.left_out.setdefault(course.suspect, f"a run {course.cause}, and succeeded here")

    def _learn_start(self, course: RunCourse) -> None:
        """Let new runs start with the place and the files that earlier ones turned out to need."""
        place = course.place
        # Only updates keep conflicting. Validation accepts the other uses of a file once it knows them.
        if place is RunPlace.ALONE and not any(self.file_uses.get(path) is FileUse.UPDATE for path in course.contested):
            place = self.start.place
        if place is RunPlace.HOME and course.suspect:  # a matter of that device or input
            place = self.start.place
        self._needed[place] += 1
        count = self._needed[place]
        if place > self.start.place and count >= PATTERN_MIN and 2 * count >= self._needed.total():
            self.start = self.start._replace(place=place, cause=course.cause)
        if not course.may_view:
            self._without_view += 1
        if self.start.may_view and self._without_view >= max(PATTERN_MIN, self._needed.total() / 2):
            self.start = self.start._replace(may_view=False, cause=course.cause)
        if not course.may_respell:
            self._as_typed += 1
        if self.start.may_respell and self._as_typed >= max(PATTERN_MIN, self._needed.total() / 2):
            self.start = self.start._replace(may_respell=False, cause=course.cause)
        self._learn_paths(course.extra)  # once they start at home, they may also get private files

    def _learn_paths(self, paths: Iterable[bytes]) -> None:
        shared = [path for path in paths if path not in self.start.extra and self._missed[path] >= PATTERN_MIN]
        if shared and (self.start.place is not RunPlace.ANYWHERE or self._may_send(shared)):
            self.start = self.start._replace(extra=self.start.extra.union(shared))


def _classify_use(path: bytes, earlier: Content | None, attempt: Attempt, approval: Approval) -> FileUse:
    """Infer how runs use a contested file, by comparing a repeat with what its discarded attempt wrote."""
    change, read = attempt.changes.get(path), attempt.findings.read
    if observed := attempt.observations:
        inside = observed.lengthen(path) + b"/"
        if any(observed.lengthen(other).startswith(inside) for other in attempt.changes):
            listing = observed.listings.get(inside[:-1])
            return FileUse.UPDATE if listing and listing.use is not ListingUse.IMPORT else FileUse.FILL
        if change and change.content != earlier and not observed.was_read(path):  # what it found has mattered
            return FileUse.CREATE if change.kind is EntryKind.APPENDED else FileUse.UPDATE  # such as a header
    if path in approval.overwritten:
        return FileUse.OVERWRITE
    if change is None:
        return FileUse.CREATE
    is_append = change.kind is EntryKind.APPENDED and read is not None and path not in read
    return FileUse.APPEND if is_append else FileUse.UPDATE
