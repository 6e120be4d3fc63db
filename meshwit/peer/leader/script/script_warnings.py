"""Warning events for likely script mistakes: suspicious values and file use. Core."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from meshwit import events
from meshwit.lang.check.job_analysis import nodes_of
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.program import Program
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.file_uses import EditsInPlace, InputFiles, OutputsAmongInputs, RewrittenFiles, file_uses
from meshwit.lang.runtime.filled_folders import FilledFolders

NAMED_MAX: Final = 100
_SEARCHED_CHARS_MAX: Final = 20_000
"""A longer script would hold up the loop while it is searched."""


class ScriptWarnings:
    """The warnings for one job."""

    def __init__(self, program: Program, job: str) -> None:
        self._program, self._job = program, job
        self._rewritten = RewrittenFiles()
        self._outputs = OutputsAmongInputs()
        self._edits = EditsInPlace()
        self._folders = FilledFolders()
        self._inputs = InputFiles()

    def warning(self, found: Diagnostic, at: float) -> events.WarningFound:
        """The event for a warning."""
        line = self._program.line_of(found.span)
        return events.WarningFound(found.code, found.message, found.help, line, found.span, at=at)

    def called(self, command: CallCommand | StepCommand, at: float) -> None:
        """Note a call or a step."""
        if isinstance(command, StepCommand):
            self._inputs.stepped(command, at)
        elif command.call.activity.local:  # others touch no files
            uses = file_uses(command)
            for watcher in (self._rewritten, self._outputs, self._edits, self._folders):
                watcher.called(command, uses)
            self._inputs.called(command, uses, at)

    def at_end(self, at: float) -> Iterator[events.JobEvent]:
        """The events that can be determined only after all calls."""
        yield from (self.warning(each, at) for each in (*self._edits.found(), *self._outputs.found(self._edits.edited)))
        if self._inputs.read:
            yield events.FilesRead(at=at, files=self._inputs.read)
        if files := self._rewritten.found():
            yield events.FilesRewritten(at=at, files=dict(islice(files.items(), NAMED_MAX)), count=len(files))
        if len(self._program.text) <= _SEARCHED_CHARS_MAX:
            self._folders.add_uncalled(nodes_of(self._program, self._job))
        if patterns := self._folders.found():
            yield events.FoldersFilled(at=at, patterns=patterns)
