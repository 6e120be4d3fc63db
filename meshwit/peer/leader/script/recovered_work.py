"""Work recovered after a takeover: item results, command results and held batches not yet requested by the script.
Core.

Each is stored by path until the new leader's script issues that command. Each kind is bounded; dropped work is
recomputed.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Protocol

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.leader.script.journal import Answer

RESULTS_MAX: Final = 1_000_000
ANSWERS_MAX: Final = 65_536
BATCHES_MAX: Final = 65_536
HELD_ITEMS_MAX: Final = 1_000_000


class ItemNumbers(Protocol):
    """Item numbers as a message holds them."""

    @property
    def numbers(self) -> Sequence[int]:
        """The numbers in their order."""

    @property
    def sane(self) -> bool:
        """True if the numbers are valid."""


class RecoveredBatch(Protocol):
    """A batch that a worker holds for the leader before: its number there, and whether a worker process has it."""

    @property
    def batch(self) -> int: ...
    @property
    def items(self) -> ItemNumbers: ...
    @property
    def begun(self) -> bool: ...


class KeptWork(msgspec.Struct, frozen=True):
    """Work preserved when a job resumes, by command path.

    Attributes:
        answers: results of calls and waits, and Grid step failures.
        results: Grid results, by item.
        given_up: why some of those results are None.
        warnings: about files changed since that work read them.
        failed: failed commands to reissue; they have done nothing yet.
        files: the access log batches of that work.
    """

    answers: dict[Path, Answer] = {}
    results: dict[Path, dict[int, Any]] = {}
    given_up: dict[Path, dict[int, str]] = {}
    warnings: list[Diagnostic] = []
    failed: set[Path] = set()
    files: dict[Path, list[bytes]] = {}

    def __contains__(self, path: object) -> bool:
        return path in self.answers or path in self.results


class RecoveredWork:
    """One job's recovered work, by command path."""

    def __init__(self) -> None:
        self._results: dict[Path, dict[int, Any]] = {}
        self._answers: dict[Path, Answer] = {}
        self._held: dict[Path, dict[PeerId, dict[int, RecoveredBatch]]] = {}
        self._results_count = self._held_count = self._held_items = 0

    # --- results and answers -----------------------------------------------------------------------------------

    def keep(self, work: KeptWork, is_known: Callable[[Path], bool]) -> None:
        """Add the work of a job that is resumed, whatever its amount: it comes from this peer's own records."""
        self._answers |= {path: answer for path, answer in work.answers.items() if not is_known(path)}
        for path, results in work.results.items():
            if not is_known(path):
                self.take_results(path)
                self._results[path] = results
                self._results_count += len(results)

    def learned(self, path: Path, numbers: Iterable[int], values: Iterable[Any]) -> None:
        """Add results of items; the first one of an item stands."""
        for number, value in zip(numbers, values, strict=False):
            results = self._results.setdefault(path, {})
            if number not in results and self._results_count < RESULTS_MAX:
                results[number] = value
                self._results_count += 1

    def results(self, path: Path) -> dict[int, Any]:
        """Results of a step by item."""
        return self._results.get(path, {})

    def take_results(self, path: Path) -> dict[int, Any]:
        """Remove and return the results of a step."""
        results = self._results.pop(path, {})
        self._results_count -= len(results)
        return results

    def answered(self, path: Path, answer: Answer) -> None:
        """Add the result of a call or wait."""
        if len(self._answers) < ANSWERS_MAX:
            self._answers.setdefault(path, answer)

    def answers(self, path: Path) -> bool:
        """True if a call or wait has a result."""
        return path in self._answers

    def handle_response(self, path: Path) -> Answer | None:
        """Remove and return the result of a call or wait; that of a call's only item counts too."""
        answer, results = self._answers.pop(path, None), self.take_results(path)
        return Answer(results[0]) if answer is None and 0 in results else answer

    # --- held batches ------------------------------------------------------------------------------------------

    def held(self, peer: PeerId, path: Path, batches: Iterable[RecoveredBatch]) -> None:
        """Add batches of a step that a worker holds."""
        for batch in batches:
            if not batch.items.sane:
                continue
            count = len(batch.items.numbers)
            room = self._held_count < BATCHES_MAX and self._held_items + count <= HELD_ITEMS_MAX
            if room and batch.batch not in self._held.get(path, {}).get(peer, {}):
                self._held.setdefault(path, {}).setdefault(peer, {})[batch.batch] = batch
                self._held_count += 1
                self._held_items += count

    def batches(self, path: Path, peer: PeerId) -> list[RecoveredBatch]:
        """Batches of a step that a worker holds, begun ones first."""
        return sorted(self._held.get(path, {}).get(peer, {}).values(), key=lambda each: not each.begun)

    def take_batches(self, path: Path, peer: PeerId) -> list[RecoveredBatch]:
        """Remove and return the batches of a step that a worker holds, begun ones first."""
        batches = self.batches(path, peer)
        peers = self._held.get(path, {})
        if peers.pop(peer, None) is not None and not peers:
            del self._held[path]
        self._held_count -= len(batches)
        self._held_items -= sum(len(each.items.numbers) for each in batches)
        return batches

    def holders(self, path: Path) -> list[PeerId]:
        """Workers that hold batches of a step; first those that have begun one."""
        held = self._held.get(path, {})
        begun = {peer: any(each.begun for each in batches.values()) for peer, batches in held.items() if batches}
        return sorted(begun, key=lambda peer: not begun[peer])

    def left(self, peer: PeerId) -> None:
        """Drop the batches of a worker that is gone."""
        for path in list(self._held):
            self.take_batches(path, peer)

    def forget(self, path: Path) -> None:
        """Drop everything for a completed or withdrawn command."""
        self.take_results(path)
        self._answers.pop(path, None)
        for peer in list(self._held.get(path, ())):
            self.take_batches(path, peer)
