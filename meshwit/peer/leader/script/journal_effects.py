"""Emit a replicated job's command results, item results and intents for recording. Core.

Only what this leader learned is emitted; journal results are already recorded. Each record says how many results
this leader had recorded when the command was issued, so readers know what it depends on.
"""

from collections.abc import Sequence
from typing import Any

from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import Effect, RecordAnswer, RecordConclusion, RecordIntent, RecordResults, RecordSleep
from meshwit.peer.leader.script.journal import Answer


class JournalEffects:
    """Records of one job.

    Args:
        effects: the leader's list, to which effects are appended.
        on: the job is replicated; else nothing is recorded.

    Attributes:
        answers: the number of command results handed out so far.
    """

    def __init__(self, effects: list[Effect], *, on: bool) -> None:
        self.on = on
        self.answers = 0
        self._effects = effects
        self._since: dict[Path, int] = {}
        self._files: dict[Path, list[bytes]] = {}

    # --- open commands -----------------------------------------------------------------------------------------

    def record_issue(self, path: Path, since: int) -> None:
        """Add a command with no journal result, issued after `since` results."""
        self._since[path] = since

    def since(self, path: Path) -> int:
        """Number of results recorded before a command was issued."""
        return self._since.get(path, 0)

    def waits(self, path: Path) -> bool:
        """True if a command is pending."""
        return path in self._since

    def withdraw(self, path: Path) -> None:
        """Drop a command."""
        self._since.pop(path, None)
        self._files.pop(path, None)

    # --- records -----------------------------------------------------------------------------------------------

    def record_file_uses(self, path: Path, batch: bytes) -> None:
        """Add a batch of access log entries to the next record of a command's results."""
        if self.on:
            self._files.setdefault(path, []).append(batch)

    def answered(self, path: Path, answer: Answer, *, concludes: bool = False) -> None:
        """Record a command's result; with `concludes`, the end of a Grid step whose item results are recorded."""
        since, files = self._since.pop(path, None), self._files.pop(path, [])
        if self.on and since is not None:
            self.answers += 1
            self._effects.append(
                RecordConclusion(path, since, answer.failure) if concludes else RecordAnswer(path, since, answer, files)
            )

    def results(
        self, path: Path, step: int, peer: PeerId, numbers: Sequence[int], values: Sequence[Any], given_up: str = ""
    ) -> None:
        """Record results of items of a Grid step; `peer` reported them, or is empty. `given_up` says why there are
        none."""
        if self.on and numbers:
            since, files = self._since.get(path, 0), self._files.pop(path, [])
            self._effects.append(
                RecordResults(
                    path=path,
                    since=since,
                    step=step,
                    peer=peer,
                    numbers=numbers,
                    values=values,
                    given_up=given_up,
                    files=files,
                )
            )

    def record_sleep(self, path: Path, until: float) -> None:
        """Record the end of a wait that began, in seconds after the start of the job."""
        if self.on:
            self._effects.append(RecordSleep(path, self._since.get(path, 0), until))

    def intended(self, path: Path, step: int, peer: PeerId, numbers: Sequence[int]) -> None:
        """Record that items which must not run twice are about to go to a worker."""
        self._effects.append(RecordIntent(path, self._since.get(path, 0), step, peer, numbers))
