"""The job's folder, as its leader uses it for tasks: sends the files that they read, and writes theirs. Adapter.

Small files travel in the batch of their item, which workers receive ahead of time. Large files, and those that
several items read, become blobs, which a device fetches once. The leader's own workers read the folder directly.
A task's file is written when its first result arrives, so duplicate and lost attempts leave nothing behind.
"""

import contextlib
import os
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from meshwit.blob import Blob, BlobSource
from meshwit.files.access_log import CHANGES, FileAccess, unpack_uses
from meshwit.files.overwrite_protection import RunStart
from meshwit.files.received_files import SMALL_BYTES_MAX, SentFile, UnsentPathError
from meshwit.lang.runtime.commands import StepPaths
from meshwit.lang.runtime.write_conflicts import written_path
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import Effect
from meshwit.peer.leader.steps.concurrency_limit import ItemGate
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import read_small
from meshwit.plugins.registry import Registry
from meshwit.requirements.canonical_form import list_conditions
from meshwit.workspace.ahead.folder_setup import FolderSetup

if TYPE_CHECKING:
    from meshwit.plugins.programs import recorded_runs, step_runs
    from meshwit.workspace.ahead import change_log
else:
    step_runs = lazy_module("meshwit.plugins.programs.step_runs")
    recorded_runs = lazy_module("meshwit.plugins.programs.recorded_runs")
    change_log = lazy_module("meshwit.workspace.ahead.change_log")

BATCH_BYTES_MAX: Final = 32 * 1024 * 1024
"""Further files of one batch become blobs, however small."""
POSTPONED_S: Final = 0.1
"""How often results that wait for runs in place are offered again."""
_REMEMBERED_MAX: Final = 10_000
_SAMPLES: Final = 16


class TaskFolder:
    """All access goes through a `Context`, so the rules are those of `local` activities.

    Attributes:
        access_log: entries for the files that `write` has written.
        is_stand_in: the job's submitter is away, and has sent the folder ahead.
        variables: see `StepRuns`.
        due: when `resume_postponed` should be called.
        closing: see `StepRuns.close`. The process should last until they have ended.
    """

    def __init__(self, registry: Registry, blobs: BlobSource) -> None:
        self.access_log: list[str] = []
        self.variables: dict[str, str] | None = None
        self._registry, self._blobs = registry, blobs
        self._stored: dict[tuple[int, str], Blob] = {}
        self._runs: dict[int, tuple[StepRun, step_runs.StepRuns]] = {}
        self.due: float | None = None
        self.closing: list[threading.Thread] = []
        self._postponed: list[Callable[[float], list[Effect]]] = []
        self.open((), None, "")

    def open(
        self,
        roots: Sequence[Path],
        start: tuple[str, int, bool] | None,
        job: str,
        setup: FolderSetup | None = None,
        title: str = "",
    ) -> None:
        """Set the job's folders, its `RunStart`, its id and its title; with a `setup`, its changes are logged."""
        place = self._blobs, roots, Path(tempfile.gettempdir())
        run = RunStart(*start) if start else None
        self._reading = Context(*place, start=run)
        self._writing = Context(*place, start=run, ledger=self.access_log.append)
        self._reading.job = self._writing.job = job
        self.is_stand_in = self._writing.stand_in is not None
        self._writing.title, self._writing.is_effect = title, True
        self.set_logging(setup, ())

    def set_logging(self, setup: FolderSetup | None, running: Sequence[StepRun]) -> None:
        """Log the job's changes from now on, including those of the `running` steps; without a `setup`, stop."""
        self._setup, self._log = setup, None
        self._changing: set[int] = set()
        if setup is not None:
            self._log = change_log.ChangeLog(setup.log, setup.folder, self._blobs, may_omit=not self.is_stand_in)
        for step in running:
            self.open_step(step)

    def recapture(self, skipped: bytes) -> list[bytes]:
        """See `ChangeLog.recapture`. Only here does it never coincide with the commit of a run."""
        assert self._log is not None
        return self._log.recapture(skipped)

    def open_step(self, step: StepRun) -> None:
        """Prepare for a step of a job whose changes are logged."""
        if self._setup is None or self._log is None:
            return
        if step.paths is None or not step.settings.runs_programs or not step.items:
            self._changing.update([step.number] if step.settings.changes_files else ())
            return
        kind = recorded_runs.InputRuns if step.activity == "Program.RunInput" else recorded_runs.RecordedRuns
        described = recorded_runs.RecordedStep(step.path, step.total, partial(_list_arguments, step))
        with self._log.locked():
            runs = kind(self._writing, described, self._setup, self._log)
        if step.number in self._runs:
            runs.take_over(self._runs[step.number][1])
        self._add_runs(step, runs)
        step.gate, step.parks_failures = ItemGate(step.scheduler, runs, step.settled), self.is_stand_in

    def log_changes(self, step: int, batch: bytes) -> None:
        """Log the present state of the files that tasks have changed, by their access log entries. Raises OSError."""
        if self._log is not None and step in self._changing:
            uses = list(unpack_uses([batch], effect=True))
            changed = (path for access, path in uses if access in CHANGES or access is FileAccess.SET_ASIDE)
            self._log.capture(map(os.fsencode, changed), is_incomplete=(FileAccess.UNKNOWN, ".") in uses)

    def find_unsent(self, step: StepRun, number: int) -> str:
        """Why an item cannot count although its task may have ignored that; empty if it has had its files."""
        assert step.paths is not None
        for path in step.paths.read_by(step.items[number] if step.settings.grouping else [step.items[number]]):
            try:
                self._reading.resolve(path)
            except UnsentPathError as reason:
                return str(reason)
            except OSError, ValueError:
                continue
        return ""

    def item_bytes(self, paths: StepPaths, items: Sequence[Any]) -> float:
        """Estimate the size of one item's files from a sample; files that the items share do not count."""
        sample = _sample(items)
        found = map(self._reading.plain_file, set(paths.read_by(sample)) - _shared_paths(paths, items))
        return sum(each[1] for each in found if each) / max(1, len(sample))

    def files_for(
        self, step: int, paths: StepPaths, groups: Sequence[Sequence[Any]], others: Sequence[Any]
    ) -> list[dict[str, SentFile]]:
        """The files of each group of items in a batch. Shared files are recognised among the `others` of the step."""
        shared, room = _shared_paths(paths, others), BATCH_BYTES_MAX
        found = []
        for group in groups:
            files = {}
            for path in dict.fromkeys(paths.read_by(group)):
                content = files[path] = self._read(step, path, -1 if path in shared else min(SMALL_BYTES_MAX, room))
                room -= len(content) if isinstance(content, bytes) else 0
            shared.update(files)
            found.append(files)
        return found

    def _read(self, step: int, path: str, bytes_max: int) -> SentFile:
        try:
            if (blob := self._stored.get((step, path))) is not None:
                return blob
            if isinstance(content := read_small(self._reading, path, bytes_max), bytes):
                return content
            if len(self._stored) >= _REMEMBERED_MAX:
                self._stored.clear()
            return self._stored.setdefault((step, path), self._blobs.put_file(content))
        except (OSError, ValueError, UnsentPathError) as reason:
            return type(reason).__name__, str(reason)

    def write(self, paths: StepPaths, item: Any, arguments: list[Any]) -> None:
        """Make a task's deferred call, with the path that its item names here. Raises the activity's errors."""
        call = paths.write_call
        assert call is not None
        code, at = self._registry.implementations[call.activity.name, call.form], written_path(call)
        assert at is not None and code.context_at is not None
        [arguments[at]] = paths.written_by([item])
        arguments.insert(code.context_at, self._writing)
        code.function(*arguments)

    def runs_of(self, step: StepRun) -> step_runs.StepRuns:
        """The programs of a step."""
        if step.number not in self._runs:
            self._add_runs(step, step_runs.StepRuns(self._writing, partial(_list_arguments, step)))
        _, runs = self._runs[step.number]
        runs.has_home, runs.variables = step.judge in step.workers, self.variables
        runs.systems, runs.workers = step.systems, step.workers
        return runs

    def _add_runs(self, step: StepRun, runs: step_runs.StepRuns) -> None:
        runs.used = next((known.used for _, known in self._runs.values()), runs.used)  # one notice for the job
        self._runs = {number: known for number, known in self._runs.items() if not known[0].ended}
        self._runs[step.number] = step, runs
        runs.requirements = list_conditions(step.settings.requires)

    def close_step(self, step: int) -> None:
        """See `StepRuns.close`."""
        if step in self._runs and (thread := self._runs[step][1].close()):
            self.closing.append(thread)

    def reserve_run(self, step: int, number: int, peer: PeerId, reply: object) -> bool:
        """See `StepRuns.reserve`."""
        return step not in self._runs or self._runs[step][1].reserve(number, peer, reply)

    def release_runs(self, step: int, numbers: Iterable[int], peer: PeerId) -> None:
        """See `StepRuns.release`."""
        for number in numbers if step in self._runs else ():
            self._runs[step][1].release(number, peer)

    def postpone(self, accept: Callable[[float], list[Effect]], now: float) -> None:
        """Keep the handling of results that `reserve_run` has refused. It is called with the time."""
        self._postponed.append(accept)
        self.due = self.due or now + POSTPONED_S

    def resume_postponed(self, now: float) -> list[Effect]:
        """Offer those results again."""
        waiting, self._postponed, self.due = self._postponed, [], None
        return [effect for accept in waiting for effect in accept(now)]

    def group_runs(self, step: int) -> contextlib.AbstractContextManager[object]:
        """See `StepRuns.grouped`."""
        return self._runs[step][1].grouped() if step in self._runs else contextlib.nullcontext()

    def finish_run(self, step: int, number: int, peer: PeerId, reply: object) -> step_runs.RunVerdict:
        """See `StepRuns.finish`. Raises KeyError if an earlier leader prepared the run."""
        return self._runs[step][1].finish(number, peer, reply)

    def find_unlike(self, step: int, peer: PeerId) -> str:
        """See `StepRuns.find_unlike`."""
        return self._runs[step][1].find_unlike(peer) if step in self._runs else ""

    def take_unfit(self, step: int) -> list[tuple[PeerId, str]]:
        """See `StepRuns.take_unfit`."""
        return self._runs[step][1].take_unfit() if step in self._runs else []


def _list_arguments(step: StepRun, number: int) -> list[Any]:
    assert step.paths is not None
    return step.paths.program_arguments(step.items[number])


def _sample(items: Sequence[Any]) -> Sequence[Any]:
    return items[:: 1 + len(items) // _SAMPLES]


def _shared_paths(paths: StepPaths, items: Sequence[Any]) -> set[str]:
    counts = Counter(path for item in _sample(items) for path in set(paths.read_by([item])))
    return {path for path, count in counts.items() if count > 1}
