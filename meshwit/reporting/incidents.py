"""Job incidents: skipped or retried items, and excluded peers.

They are summarized at the end, so users need not watch a job to know what its results lack.
"""

import re
import time
from collections import Counter, deque
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import msgspec

from meshwit import events
from meshwit.lang.control import Failure
from meshwit.model.activity_warnings import LOG_CODE
from meshwit.model.display_text import count_text, one_line
from meshwit.model.time_account import TimeAccount
from meshwit.reporting.borrowed_work import BorrowedWork
from meshwit.reporting.warning_groups import WarningGroups

SHOWN_MAX: Final = 5
"""Skipped items that are shown one by one; `--json` names all up to `KEPT_MAX`."""
KEPT_MAX: Final = 10_000
NOTES_MAX: Final = 1000
RETRIED_MAX: Final = 1000
LEFT_OUT_MAX: Final = 10
NOTE_CHARS_MAX: Final = 4000


class JobIncidents:
    """The incidents of one job, from its events.

    Attributes:
        skipped: failures of items that have no result.
        skipped_count: number of them, those beyond `KEPT_MAX` included.
        retried: number of failures after which an item was tried again, by peer, with the latest error.
        retried_items: the first of these failures, by peer.
        rewritten: how often the script wrote the same file, by path; `rewritten_count` is the number of all.
        filled: the number of files that it wrote, by a pattern of their paths.
        read: the inputs of the script; None without any.
        written: its output files; None without any.
        earlier_runs: ids of interrupted, held or paused jobs of the same script that had not ended.
        warnings: what the values of the run showed, by place in the script.
        ambiguity: why this may not be the latest run or outcome; empty if it is.
        notes: what activities printed; `notes_count` is the number of all.
        left_out: peers that did no work for an activity, or stopped to, with the reason.
        times: where the time went, once the job has completed.
    """

    def __init__(self) -> None:
        self.skipped: list[Failure] = []
        self.skipped_count = 0
        self._step_failures: deque[Failure] = deque(maxlen=KEPT_MAX)
        """Items that made their steps fail. Only the one that ends the job is listed: the script handled the others."""
        self._fatal: Failure | None = None
        self._epoch = 0
        self._reported: dict[object, Counter[int]] = {}
        """How often each leader, by epoch, reported a skipped item."""
        self.retried: dict[str, tuple[int, str]] = {}
        self.retried_items: dict[str, list[Failure]] = {}
        self.left_out: dict[tuple[str, str], str] = {}
        self.rewritten: dict[str, int] = {}
        self.rewritten_count = 0
        self.filled: dict[str, int] = {}
        self.read: events.FilesRead | None = None
        self.written: events.FilesWritten | None = None
        self.earlier_runs: list[str] = []
        self.notes: list[events.Printed] = []
        self.notes_count = 0
        self.ambiguity = ""
        self.times: TimeAccount | None = None
        self.borrowed = BorrowedWork()
        self.warnings: dict[tuple[tuple[int, int], str], events.WarningFound] = {}

    def note(self, event: events.JobEvent) -> None:
        """Take the next event."""
        match event:  # earlier leaders' output and retries may come first, so they do not mark when following started
            case events.JobStarted() | events.StepStarted() | events.ItemFailed(retried=False):
                self._epoch = self._epoch or event.epoch
        match event:
            case events.ItemFailed(failure=failure, retried=True):
                count, _ = self.retried.get(failure.peer, (0, ""))
                self.retried[failure.peer] = count + 1, failure.message
                if count < RETRIED_MAX:
                    self.retried_items.setdefault(failure.peer, []).append(failure)
            case events.ItemFailed() if self._was_reported(event):
                pass
            case events.ItemFailed(failure=failure, ends_step=True):
                self._step_failures.append(failure)
            case events.ItemFailed(failure=failure):
                self._add_skipped(failure)
            case events.JobFailed(failure=failure):
                self._fatal = failure
                for each in self._step_failures:
                    if _is_same_item(each, failure):
                        self._add_skipped(each)
                        break
                self._step_failures.clear()
            case events.Printed(text=text) if event.code != LOG_CODE:
                self.notes_count += 1
                if len(self.notes) < NOTES_MAX:
                    self.notes.append(msgspec.structs.replace(event, text=text[:NOTE_CHARS_MAX].rstrip()))
            case events.WarningFound(span=span, message=message):
                self.warnings.setdefault((span, message), event)
            case events.FilesRewritten(files=files, count=count):
                self.rewritten, self.rewritten_count = files, count
            case events.FoldersFilled(counts=counts, patterns=patterns):
                self.filled = patterns or {
                    f"{folder}/*{ending}": count
                    for folder in counts
                    for ending, count in counts[folder].items()
                    if ending
                }
            case events.Borrowed():
                self.borrowed.note(event)
            case events.Completed(times=times):
                self.times = times
            case events.FilesRead():
                self.read = event
            case events.FilesWritten():
                self.written = event
            case events.EarlierRunFound(job=job):
                self.earlier_runs.append(job)
            case events.PeersLeftOut(activity=activity, peers=peers):
                self.left_out |= {(name, activity): reason for name, reason in peers.items()}

    def _add_skipped(self, failure: Failure) -> None:
        self.skipped_count += 1
        if len(self.skipped) < KEPT_MAX:
            self.skipped.append(failure)

    def _was_reported(self, event: events.ItemFailed) -> bool:
        """Count a skipped item; True if an earlier leader reported it. Each new leader replays the script."""
        failure = event.failure
        key = failure.span, failure.item, failure.item_text, failure.message
        counts = self._reported.get(key, Counter())
        most = max(counts.values(), default=0)
        counts[event.epoch] += 1
        if len(self._reported) < KEPT_MAX:
            self._reported[key] = counts
        return counts[event.epoch] <= most or (event.repeated and event.epoch > self._epoch > 0)

    def missing(self, error: Failure | None, more: str = ": --json lists them") -> Iterator[str]:
        """Describe what the results lack, apart from the fatal `error`; `more` follows a truncated list."""
        skipped = [each for each in self.skipped if error is None or not _is_same_item(each, error)]
        count = self.skipped_count - len(self.skipped) + len(skipped)
        if count:
            yield f"{count_text(count, 'item')} failed and {'was' if count == 1 else 'were'} skipped:"
            by_message: dict[str, list[Failure]] = {}
            for failure in skipped[:SHOWN_MAX]:
                by_message.setdefault(one_line(failure.message, 200), []).append(failure)
            for message, failures in by_message.items():
                yield f"  {', '.join(map(_format_item_and_peer, failures))}: {message}"
            if count > SHOWN_MAX:
                yield f"  and {count - SHOWN_MAX:,} more{more}"

    def notes_before(self, at: float, job: str) -> Iterator[str]:
        """Summarize earlier activity output for users who attach mid-job."""
        missed = [each for each in self.notes if each.at < at]
        groups = WarningGroups()
        shown = [each for each in missed if groups.admit(each, repeats_max=1)]
        lines = list(dict.fromkeys((each.activity, line) for each in shown for line in each.text.splitlines() if line))
        for activity, line in lines[:SHOWN_MAX]:
            yield f"{one_line(activity, 60)}: {one_line(line, 400)}"
        if len(lines) > SHOWN_MAX or len(shown) < len(missed) or len(missed) == NOTES_MAX:
            yield f"activities printed more: meshwit logs {job}"

    def describe_written(self) -> str:
        """Name the files that the script has written; empty if there are none."""
        if self.written is None:
            return ""
        names = [one_line(path, 200) for path in self.written.paths[:SHOWN_MAX]]
        more = f" and {self.written.count - len(names):,} more" if self.written.count > len(names) else ""
        return f"the script wrote {', '.join(names)}{more}"

    def _describe_retries(self) -> Iterator[str]:
        """Leave out the causes of skipped items and of the job's failure, which are stated with those."""
        final = [*self.skipped, *filter(None, [self._fatal])]
        stated = set(map(_find_cause, final))
        given_up = {_identify_item(failure) for failure in final}
        for peer, (count, message) in self.retried.items():
            where = f" on {one_line(peer, 60)}" if peer else ""
            causes: dict[str, list[Failure]] = {}
            for failure in self.retried_items[peer]:
                causes.setdefault(_find_cause(failure), []).append(failure)
            unstated = [
                some
                for cause, some in causes.items()
                if cause not in stated and not given_up.issuperset(map(_identify_item, some))
            ]
            for some in unstated[:SHOWN_MAX]:
                failures, text = (count, message) if len(causes) == 1 else (len(some), some[-1].message)
                yield f"retried after {count_text(failures, 'failure')}{where}: {one_line(text, 200)}"
                if items := [_format_item(each) for each in some[:SHOWN_MAX] if each.item is not None]:
                    yield f"  {', '.join(dict.fromkeys(items))}{', …' if failures > SHOWN_MAX else ''}"

    def lines(self) -> Iterator[str]:
        """The other incidents as human-readable lines."""
        yield from self._describe_retries()
        yield from dict.fromkeys(
            f"line {warning.line}: {one_line(warning.message, 300)}: {one_line(warning.help, 300)}".removesuffix(": ")
            for warning in self.warnings.values()
        )
        if self.rewritten:
            were, have = ("was", "has") if self.rewritten_count == 1 else ("were", "have")
            many = f"{count_text(self.rewritten_count, 'file')} {were} written more than once"
            yield (
                f"{many}, and {have} the content written last; to keep all, use other names, or join it and write "
                "it once:"
            )
            for path, count in islice(self.rewritten.items(), SHOWN_MAX):
                yield f"  {one_line(path, 200)}: {count:,} times"
            if self.rewritten_count > SHOWN_MAX:
                yield f"  and {self.rewritten_count - SHOWN_MAX:,} more"
        yield from self.borrowed.lines()
        yield from map(earlier_run_warning, self.earlier_runs)
        unwanted = {
            (name, reason): activity for (name, activity), reason in self.left_out.items() if _is_due_to_peer(reason)
        }
        for (name, reason), activity in islice(unwanted.items(), LEFT_OUT_MAX):
            step = one_line(activity, 60) or "a step"
            yield f"{one_line(name, 60)} was left out of {step}: it {one_line(reason, 300)}"
        if len(unwanted) > LEFT_OUT_MAX:
            yield f"and {len(unwanted) - LEFT_OUT_MAX:,} more: --json lists them"
        if any(events.OTHER_VERSION in reason for reason in self.left_out.values()):
            yield "to use all of your devices, put one version on them: meshwit install PACKAGE"
        elif any(events.OTHER_BUILD in reason for reason in self.left_out.values()):
            yield "to use all of your devices, put one build on them: meshwit install PACKAGE"

    def json(self) -> dict[str, Any]:
        """The incidents as JSON data."""
        return {
            "skipped": [
                {
                    "activity": failure.activity,
                    "item": failure.item,
                    "item_text": failure.item_text,
                    "peer": failure.peer,
                    "message": failure.message,
                }
                for failure in self.skipped
            ],
            "retried": [
                {
                    "peer": peer,
                    "failures": count,
                    "message": message,
                    "items": [{"item": each.item, "item_text": each.item_text} for each in self.retried_items[peer]],
                }
                for peer, (count, message) in self.retried.items()
            ],
            "notes": [
                {
                    "activity": note.activity,
                    "item": note.item,
                    "peer": note.peer,
                    "text": note.text,
                    "code": note.code,
                    "location": note.location,
                }
                for note in self.notes
            ],
            "borrowed": list(self.borrowed.lenders.values()),
            "notes_count": self.notes_count,
            "doubt": self.ambiguity,
            "rewritten": self.rewritten,
            "earlier_runs": self.earlier_runs,
            "left_out": [
                {"peer": name, "activity": activity, "reason": reason}
                for (name, activity), reason in self.left_out.items()
            ],
        }


def earlier_run_warning(job: str) -> str:
    """The warning that an interrupted run of the same script is unfinished."""
    job = one_line(job, 60)
    return f"an interrupted run of this script may continue and write the same files; to end it: meshwit cancel {job}"


def _is_same_item(one: Failure, other: Failure) -> bool:
    return _identify_item(one) == _identify_item(other)


def _identify_item(failure: Failure) -> tuple[int | None, str, str]:
    return failure.item, failure.item_text, failure.activity


def _find_cause(failure: Failure) -> str:
    return re.sub(r"\d+", "", failure.message)


def _is_due_to_peer(reason: str) -> bool:
    """True if the exclusion is due to the peer rather than the step, or the user's choice of devices."""
    return not reason.startswith(("the step ", events.EXCLUDED_BY))


def _format_item(failure: Failure) -> str:
    return f"item {failure.item}" + (f" ({one_line(failure.item_text, 60)})" if failure.item_text else "")


def _format_item_and_peer(failure: Failure) -> str:
    return _format_item(failure) + (f" on {one_line(failure.peer, 60)}" if failure.peer else "")


def format_waiting(reason: str, starts_at: float | None) -> str:
    """`waiting behind shot 4 of den; expected start Mon 14:05`; empty without a reason."""
    is_estimate = starts_at is not None and not reason.startswith("until ")
    start = f"; expected start {time.strftime('%a %H:%M', time.localtime(starts_at))}" if is_estimate else ""
    return f"waiting {one_line(reason, 300)}{start}" if reason else ""
