"""A job's in-memory journal: command results, item results, waits and intents. Core.

Command results are stored by path, Grid item results by path and item. A replay checks the journal first.
`store.replay` fills it from records on disk.
"""

from array import array
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path, ScriptCommand, StepCommand


class Answer(msgspec.Struct, frozen=True):
    """A command's result: a value or a failure."""

    value: Any = None
    failure: Failure | None = None


class Journal:
    """The journal of one job."""

    def __init__(self) -> None:
        self.files: dict[Path, list[bytes]] = {}
        """The batches of `files.access_log` entries that earlier leaders recorded, by command."""
        self.devices: dict[Path, dict[int, tuple[str, float | None]]] = {}
        """Where the items of each Grid step ran under earlier leaders, and for how long."""
        self._used: list[Path] = []
        self._spent: set[Path] = set()
        """Commands whose results were consumed and removed."""
        self._answers: dict[Path, Answer] = {}
        self._items: dict[Path, dict[int, Any]] = {}
        self._latest: dict[Path, tuple[array[int], list[Any]]] = {}
        """Numbers and values that move to `_items` on first access, where they take three times the memory."""
        self._concluded: dict[Path, Failure | None] = {}
        self._sleeps: dict[Path, float] = {}
        self._intents: dict[Path, dict[int, str]] = {}
        self._decisions: dict[Path, dict[int, bool]] = {}
        self._given_up: dict[Path, dict[int, str]] = {}

    # --- answers and results -----------------------------------------------------------------------------------

    def answer(self, path: Path) -> Answer | None:
        """A command's result; for a Grid step that was only concluded, see `conclusion`."""
        return self._answers.get(path)

    def result_of(self, command: ScriptCommand) -> Answer | None:
        """The result of any kind of command; an empty Grid step needs no record."""
        assert command.path not in self._spent, "a command was issued twice"
        answer = self._answers.get(command.path)
        if answer is None and isinstance(command, StepCommand):
            return self.conclusion(command.path, len(command.items)) if command.items else Answer([])
        return answer

    def record(self, path: Path, answer: Answer) -> None:
        """Record a command's result; the first wins. Drops the completed step's item results."""
        if path not in self._spent and self._answers.setdefault(path, answer).failure is None:
            self._drop_items(path)

    def drop_unfinished(self) -> None:
        """Drop the results of all Grid steps that have not succeeded."""
        for path in list(self._items):
            self._drop_items(path)

    def _drop_items(self, path: Path) -> None:
        self._items.pop(path, None)
        self._latest.pop(path, None)

    def used(self, path: Path) -> None:
        """Mark a result as consumed. The script never repeats a command."""
        self._used.append(path)

    def drop_spent(self) -> None:
        """Drop the values that the script has received: a loop over files would accumulate them all."""
        for path in self._used:
            if path in self._answers and self._answers[path].failure is None:
                del self._answers[path]
                self._spent.add(path)
        self._used.clear()

    def items(self, path: Path) -> dict[int, Any]:
        """Results of a Grid step so far, by item; see `record_items`."""
        results = self._items.get(path, {})
        for number, value in zip(*self._latest.pop(path, ()), strict=True):
            results.setdefault(number, value)
        return results

    def record_items(self, path: Path, numbers: Sequence[int], values: Sequence[Any]) -> None:
        """Record results of items of a Grid step; the first one of an item stands."""
        answer = self._answers.get(path)
        if path in self._spent or (answer is not None and answer.failure is None):
            return
        if len(numbers) != len(values):
            raise ValueError(f"{len(numbers)} items with {len(values)} results")
        try:
            added = array("q", numbers)
        except OverflowError:  # no step has such items: another peer made them up
            return
        self._items.setdefault(path, {})
        latest = self._latest.setdefault(path, (array("q"), []))
        latest[0].extend(added)
        latest[1].extend(values)

    def note_device(self, path: Path, numbers: Iterable[int], device: str, seconds: float | None) -> None:
        """Add to `devices`, unless the device is unknown. The first entry of an item stands, like its result."""
        known, entry = self.devices.setdefault(path, {}), (device, seconds)
        for number in numbers if device else ():
            known.setdefault(number, entry)

    def give_up(self, path: Path, numbers: Iterable[int], reason: str) -> None:
        """Record why items of a Grid step have no results."""
        if reasons := dict.fromkeys(numbers, reason):
            self._given_up.setdefault(path, {}).update(reasons)

    def given_up(self, path: Path) -> dict[int, str]:
        """Items of a Grid step that earlier leaders gave up, with the reason."""
        return self._given_up.get(path, {})

    def conclude(self, path: Path, failure: Failure | None = None) -> None:
        """Record the end of a Grid step, whose result is its item list or the failure."""
        self._concluded.setdefault(path, failure)

    def conclusion(self, path: Path, count: int) -> Answer | None:
        """The result of a concluded Grid step of `count` items, with None for missing ones."""
        if path not in self._concluded:
            return None
        failure = self._concluded[path]
        if failure is not None:
            return Answer(failure=failure)
        items = self.items(path)
        return Answer([items.get(number) for number in range(count)])

    def settled(self, path: Path) -> bool:
        """True if a command has a result."""
        return path in self._answers or path in self._concluded or path in self._spent

    def unfinished(self) -> dict[Path, dict[int, Any]]:
        """Results of Grid steps that have not ended."""
        return {path: items for path in self._items if (items := self.items(path))}

    # --- waits -------------------------------------------------------------------------------------------------

    def sleep(self, path: Path, until: float) -> None:
        """Record the end of a wait, in seconds after the start of the job."""
        self._sleeps.setdefault(path, until)

    def until(self, path: Path) -> float | None:
        """End of a wait, past or future; None if it never began."""
        return self._sleeps.get(path)

    # --- items that must not run twice -------------------------------------------------------------------------

    def intend(self, path: Path, numbers: Iterable[int], peer: str) -> None:
        """Record that items were about to go to the peer of that name; earlier decisions about them are void."""
        intents, decisions = self._intents.setdefault(path, {}), self._decisions.get(path, {})
        for number in numbers:
            intents[number] = peer
            decisions.pop(number, None)

    def decide(self, path: Path, numbers: Iterable[int], *, again: bool) -> None:
        """Record a person's decision on items that may have run: they run again, or count as failed."""
        self._decisions.setdefault(path, {}).update(dict.fromkeys(numbers, again))

    def runs_again(self, path: Path, number: int) -> bool:
        """True if a person decided to run an item again."""
        return self._decisions.get(path, {}).get(number, False)

    def begun(self, path: Path) -> list[int]:
        """Items that must not run twice and were sent to a worker, without a result."""
        results = self.items(path)
        return sorted(number for number in self._intents.get(path, {}) if number not in results)

    def uncertain(self, path: Path) -> dict[int, str]:
        """Items that may have run, with the name of the peer: neither a result nor a decision is known."""
        if self.settled(path):
            return {}
        results, decided = self.items(path), self._decisions.get(path, {})
        intents = self._intents.get(path, {})
        return {number: peer for number, peer in intents.items() if number not in results and number not in decided}

    def undecided(self) -> list[tuple[Path, list[int], str]]:
        """All items that may have run: path, items, and the name of the peer."""
        found: dict[tuple[Path, str], list[int]] = {}
        for path in self._intents:
            for number, peer in sorted(self.uncertain(path).items()):
                found.setdefault((path, peer), []).append(number)
        return [(path, numbers, peer) for (path, peer), numbers in found.items()]

    def skipped(self, path: Path) -> list[int]:
        """Items that count as failed by a person's decision."""
        return [number for number, again in self._decisions.get(path, {}).items() if not again]
