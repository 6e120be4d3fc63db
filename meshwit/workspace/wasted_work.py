"""Explains what a job has wasted on repeats, cache misses and files: the causes, and what to type. Core."""

import enum
import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from meshwit.attempts.causes import DiscardReason
from meshwit.model.display_text import count_text, list_some, one_line
from meshwit.workspace.attempt_log import LoggedAttempt
from meshwit.workspace.path_kinds import STATE_VARIABLE

COSTLY_SHARE: Final = 0.1
"""If repeats have taken more of a job's work, its summary says how to avoid them."""
HANDLING_S_MIN: Final = 2.0
"""If the files of a job have cost less, it would not be worth giving up `undo`."""
CAUSES_SHOWN_MAX: Final = 3
ITEMS_SHOWN_MAX: Final = 10
_PATH: Final = "\0"
_AT_HOME: Final = "--requires home starts the runs on this device"
_IN_PLACE: Final = "`meshwit each --in-place` runs commands in the folder itself"
_WITHOUT_MESHWIT: Final = "run the command without meshwit, since it needs the folder itself"
_AS_STATE: Final = f"if it is a cache or log that may lose updates, set {STATE_VARIABLE}={{full_path}}"
_REMEDIES: Final = {
    DiscardReason.UNSENT: "--with {path} sends it from the start",
    DiscardReason.CONFLICT: f"give each run a file of its own, or use -j1; {_AS_STATE}",
    DiscardReason.SHARED: "give each run a file of its own, or start with --in-place",
    DiscardReason.LOCKED: f"end the program that holds the lock; {_AS_STATE}",
    DiscardReason.SPECIAL: _IN_PLACE,
    DiscardReason.CLEANED: "set MESHWIT_SCRATCH to a folder without a cleaner; if none ran, name the deleted files",
    DiscardReason.OUTSIDE: _IN_PLACE,
    DiscardReason.SPELLING: "name the files by relative paths",
    DiscardReason.NO_VIEW: "MESHWIT_FILE_VIEW=off starts the runs without a view",
    DiscardReason.SOFTWARE: "let a command change the environment before the job, or use --no-repeat",
    DiscardReason.SERVING: "`meshwit doctor` checks the connections and disks; MESHWIT_SCRATCH chooses a larger one",
}


class _Waste(enum.Enum):
    """The values follow the names of one item and of several."""

    REPEAT = "was repeated, because it", "were repeated, because each"
    LOSS = "failed after connecting, because it", "failed after connecting, because each"
    MISS = "missed the cache:", "missed the cache:"
    UNCACHED = "was not cached, because it", "were not cached, because each"


@dataclass
class _Cause:
    """The attempts whose causes are equal except for the path. `seconds` counts only those that were avoidable."""

    text: str
    reason: DiscardReason | None = None
    is_by_times: bool = False
    is_avoidable: bool = False
    seconds: float = 0.0
    paths: Counter[str] = field(default_factory=Counter)
    items: set[tuple[int, str]] = field(default_factory=set)

    @property
    def path(self) -> str:
        return self.paths.most_common(1)[0][0]

    def add_loss(self, seconds: float) -> None:
        self.is_avoidable = True
        self.seconds += seconds

    def describe(self) -> str:
        others = sorted(self.paths.keys() - {self.path})
        return self.text.replace(_PATH, self.path) + (f" (likewise {list_some(others)})" if others else "")


class WastedWork:
    """Collects the attempts of one job. `option` is how its user chooses a mode of the cache.

    Attributes:
        is_attached: the job is one of `exec` or of a build, which lack `--in-place`.
    """

    def __init__(self, attempts: Iterable[LoggedAttempt] = (), option: str = "--cache-by") -> None:
        self.is_attached = False
        self._option, self._seconds = option, 0.0
        self._causes: defaultdict[_Waste, dict[str, _Cause]] = defaultdict(dict)
        self._unchecked: dict[tuple[int, str], tuple[_Cause, float]] = {}
        """The failures on other devices, by item, until a repeat shows whether the command itself is at fault."""
        for attempt in attempts:
            self.add(attempt)

    def add(self, attempt: LoggedAttempt) -> None:
        """Note how an attempt has ended."""
        cache = attempt.cache
        if cache.is_hit:  # even if it was discarded, nothing has run
            return
        self._seconds += attempt.seconds
        if attempt.repeated_because and attempt.has_connected:
            self._count(_Waste.LOSS, attempt, attempt.repeated_because, attempt.path)
        elif attempt.repeated_because:
            cause = self._count(_Waste.REPEAT, attempt, attempt.repeated_because, attempt.path)
            if cause.reason is DiscardReason.FAILURE:
                self._unchecked[attempt.item, attempt.title] = cause, attempt.seconds
            elif cause.reason not in (None, DiscardReason.RECALLED):  # a recall saves time, and ends by itself
                cause.add_loss(attempt.seconds)
        elif (unchecked := self._unchecked.pop((attempt.item, attempt.title), None)) and not attempt.has_failed:
            unchecked[0].add_loss(unchecked[1])
        if cache.miss:
            self._count(_Waste.MISS, attempt, cache.miss, cache.path).is_by_times = cache.is_by_times
        if cache.obstacle:
            self._count(_Waste.UNCACHED, attempt, cache.obstacle, "")

    def _count(self, waste: _Waste, attempt: LoggedAttempt, text: str, path: str) -> _Cause:
        text = f" {text} "
        spelling = next((word for end in " ," if (word := f" {path}{end}") in text), "") if path else ""
        text = (text.replace(spelling, f" {_PATH}{spelling[-1]}", 1) if spelling else text)[1:-1]
        cause = self._causes[waste].setdefault(text, _Cause(text, DiscardReason.__members__.get(attempt.reason)))
        cause.paths[path] += 1
        cause.items.add((attempt.item, attempt.title))
        return cause

    def _rank(self, waste: _Waste) -> list[_Cause]:
        return sorted(self._causes[waste].values(), key=lambda cause: (-cause.paths.total(), min(cause.items)))

    def summarize(self, noun: str = "run") -> list[str]:
        """Return a few lines about all the waste, for those who have asked for details."""
        misses = self._count_items(_Waste.MISS, "missed the cache:", noun)
        return [*self._count_repeats(), *misses, *self.list_warnings(noun)]

    def list_warnings(self, noun: str = "run", *, is_confined: bool = False) -> list[str]:
        """Return the lines for the end of the job. It `is_confined` if repeats have kept its later runs at home."""
        uncached = self._count_items(_Waste.UNCACHED, "could not be cached: one", noun)
        return [*uncached, *self.list_advice(is_confined=is_confined)]

    def _count_repeats(self) -> Iterator[str]:
        repeats = self._rank(_Waste.REPEAT)
        for reason in filter(None, dict.fromkeys(cause.reason for cause in repeats)):
            causes = [cause for cause in repeats if cause.reason is reason]
            paths = sum((cause.paths for cause in causes), Counter[str]())
            names = list_some([path for path, _ in paths.most_common()]) if "" not in paths else f"one {causes[0].text}"
            detail = "" if causes[0].text == reason.value else f": {names.replace(_PATH, causes[0].path)}"
            yield f"{count_text(paths.total(), 'attempt')} {reason.value}, and had to be repeated{detail}"

    def _count_items(self, waste: _Waste, phrase: str, noun: str) -> Iterator[str]:
        causes = self._rank(waste)
        for cause in causes[:CAUSES_SHOWN_MAX]:
            yield f"{count_text(cause.paths.total(), noun)} {phrase} {cause.describe()}"
        if rest := sum(cause.paths.total() for cause in causes[CAUSES_SHOWN_MAX:]):
            yield f"{count_text(rest, noun)} {phrase.partition(':')[0]} for other reasons"

    def list_advice(self, *, is_confined: bool = False) -> Iterator[str]:
        """Yield what the user can type to avoid the waste that matters."""
        repeats = [cause for cause in self._rank(_Waste.REPEAT) if cause.is_avoidable]
        lost_s = sum(cause.seconds for cause in repeats)
        if repeats and (is_confined or lost_s > COSTLY_SHARE * self._seconds):
            worst = max(repeats, key=lambda cause: cause.seconds)
            loss = (
                "other devices were left idle" if is_confined else f"{lost_s / self._seconds:.0%} of the work was lost"
            )
            remedy = self.find_remedy(worst.reason, worst.path)
            yield f"{loss}, because a run {worst.text.replace(_PATH, worst.path)}; to avoid that: {remedy}"
        if timed := next((cause for cause in self._rank(_Waste.MISS) if cause.is_by_times), None):
            yield f"only times caused the miss for {timed.path}; {self._option} content ignores them"

    def find_remedy(self, reason: DiscardReason | None, path: str) -> str:
        """Return what to type so that runs are not discarded for this reason."""
        remedy = _REMEDIES.get(reason, _AT_HOME) if reason else _AT_HOME
        if "--in-place" in remedy and self.is_attached:
            return _WITHOUT_MESHWIT
        if "{" in remedy and not path:
            return _AT_HOME
        quoted = shlex.quote(path)
        return remedy.format(path=quoted, full_path=quoted if path.startswith("/") else f"$PWD/{quoted}")

    def explain(self) -> list[str]:
        """Return one line for each cause with the items that it has hit, and then the totals and the advice."""
        lines = []
        for waste in _Waste:
            for cause in self._rank(waste):
                lines.append(f"{_name_items(cause)} {waste.value[len(cause.items) > 1]} {cause.describe()}")
        return lines + list(self._count_repeats()) + list(self.list_advice())


class FileHandling:
    """Adds up the seconds that meshwit has spent on the files of a job's runs, and those of the runs' own work."""

    def __init__(self) -> None:
        self._handling_s = self._work_s = 0.0

    def add(self, handling_s: float, *, work_s: float) -> None:
        """Note an attempt."""
        self._handling_s += handling_s
        self._work_s += max(0.0, work_s)

    def advise(self) -> list[str]:
        """Return a line for the end of the job, if the files have cost more than the work."""
        if not self._handling_s > max(HANDLING_S_MIN, self._work_s):
            return []
        return [
            f"handling the files took {self._handling_s:.1f} s, and the commands only {self._work_s:.1f} s; "
            "--in-place avoids that, but gives up other devices, the detection of conflicts and `meshwit undo`"
        ]


def _name_items(cause: _Cause) -> str:
    shown = sorted(cause.items)[:ITEMS_SHOWN_MAX]
    names = ", ".join(f"{item} ({one_line(title, 60)})" if title else str(item) for item, title in shown)
    rest = len(cause.items) - len(shown)
    return f"{'items' if len(shown) > 1 else 'item'} {names}" + (f" and {rest:,} more" if rest else "")
