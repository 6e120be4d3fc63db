"""Connects the steps of Python callers with the templates of this device. Shell."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial

import msgspec

from meshwit.codec import Buffer
from meshwit.lazy import lazy_module
from meshwit.peer.exec.process_start import Fork
from meshwit.peer.forking.availability import ForkSources
from meshwit.peer.forking.template_choice import ProgramStart, PythonProgram
from meshwit.peer.protocol.tasks import OpenStep
from meshwit.pycall.program_imports import ProgramImports
from meshwit.workspace.file_view.call_protocol import ViewedPython

_process_templates = lazy_module("meshwit.peer.forking.process_templates")  # it exists only on Linux


class StepTemplates:
    """Follows the steps of one worker service.

    Args:
        sources: None on a system that cannot fork.
        scratch: a folder for temporary files.
    """

    def __init__(self, sources: ForkSources | None, scratch: str) -> None:
        self._templates = _process_templates.ProcessTemplates(sources, scratch) if sources else None
        self._programs: dict[int, PythonProgram] = {}

    def open_at_home(self, number: int, opened: OpenStep) -> None:
        """Follow a step of a caller on this device, whose processes use the peer's own Python."""
        if self._templates and opened.calling and opened.calling.program_imports:
            self._open(number, opened, opened.calling.environment, None)

    def open_in_view(
        self,
        number: int,
        opened: OpenStep,
        python: ViewedPython,
        variables: Mapping[str, str],
        template: ViewedPython | None,
    ) -> Fork:
        """Follow a step in a view, and return what starts its processes. Without a `template`, each starts afresh."""
        assert self._templates is not None
        self.close(number)
        program = None
        if template is not None:
            program = self._open(number, opened, variables, msgspec.structs.replace(template, is_template=True))
        return partial(self._templates.start_in_view, python, program)

    def _open(
        self, number: int, opened: OpenStep, variables: Mapping[str, str], viewed: ViewedPython | None
    ) -> PythonProgram:
        calling = opened.calling
        assert calling is not None and self._templates is not None
        imports = ProgramImports.unpack(calling.program_imports)
        start = ProgramStart(calling.tenant, opened.job, calling.folder, imports.own_path)
        cores = max(0, opened.cores, opened.resources.threads)
        program = self._programs[number] = PythonProgram(start, imports, dict(variables), calling.path, cores, viewed)
        if calling.is_ahead:
            self._templates.preload(program)
        return program

    def note_batch(self, number: int, read_pickles: Callable[[], Iterable[Buffer]]) -> Fork | None:
        """Note a batch before it goes to the pool. For the first one at home, returns the step's template if any."""
        program = self._programs.get(number)
        if program is None or program.needed is not None or self._templates is None:
            return None
        program.note_calls(read_pickles())
        is_for_pool = program.viewed is None and self._templates.is_useful(program)
        return partial(self._templates.start_at_home, program) if is_for_pool else None

    def close(self, number: int | None = None) -> None:
        """Forget a step, or all."""
        for closed in list(self._programs) if number is None else [number]:
            if (program := self._programs.pop(closed, None)) and self._templates:
                self._templates.forget(program)
