"""Keeps the templates of this device, and starts the worker processes of Python programs from them."""

import contextlib
import sys
import time
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.peer.forking.fork_link import ForkLink, RequestedProcess
from meshwit.peer.forking.process_sources import WORKER_ENTRY, ProcessSources, describe_template
from meshwit.peer.forking.template_choice import FAILURES_MAX, ProgramStart, PythonProgram, TemplateOrder
from meshwit.workspace.file_view.call_protocol import ViewedPython

TEMPLATES_MAX: Final = 4
"""Beyond this many, those without a process end, the longest unused first."""
UNSAFE_S: Final = 3600.0
"""A module that was found unsafe is left out for this long. An upgrade may have changed it by then."""
_MAIN: Final = "meshwit.peer.forking.template_main"


@dataclass(eq=False)
class _Template:
    """A template, as its peer knows it.

    Attributes:
        refused: the tokens of the programs that it does not serve. Those that it has served before can go on.
    """

    link: ForkLink
    key: Hashable
    modules: tuple[str, ...]
    refused: set[str] = field(default_factory=set)


class ProcessTemplates:
    """Use it on the loop of its sources.

    Args:
        scratch: a folder for temporary files.
    """

    def __init__(self, sources: ProcessSources, scratch: str) -> None:
        self._sources, self._scratch = sources, scratch
        self._templates: list[_Template] = []
        self._unsafe: dict[tuple[Hashable, str], float] = {}
        self._latest: dict[PythonProgram, _Template] = {}

    def preload(self, program: PythonProgram) -> None:
        """Begin to load a template for a program, if there is none."""
        if program.viewed or self.is_useful(program):
            with contextlib.suppress(OSError):
                self._find(program)

    def is_useful(self, program: PythonProgram) -> bool:
        """Whether a program's calls need any module that a template can import."""
        return bool(program.select_modules(self._list_unsafe(program)))

    def start_at_home(self, program: PythonProgram, _directory: Path, descriptors: Sequence[int]) -> RequestedProcess:
        """A `Fork` for a program of this device."""

        def place(process: RequestedProcess) -> None:
            if not (self.is_useful(program) and self._fork(program, WORKER_ENTRY, process)):
                self._sources.place_worker(process)

        (process := RequestedProcess(descriptors, place)).place()
        return process

    def start_in_view(
        self, python: ViewedPython, program: PythonProgram | None, directory: Path, descriptors: Sequence[int]
    ) -> RequestedProcess:
        """A `Fork` for a caller's own Python in a view. Without a `program`, it uses no template."""
        python = msgspec.structs.replace(python, pool_folder=str(directory))
        if program is None:
            return self._sources.start_viewed(python, descriptors)
        return self._sources.start_viewed(python, descriptors, partial(self._fork, program, f"{_MAIN}:enter_view"))

    def forget(self, program: PythonProgram) -> None:
        """Note that a program's step has ended."""
        self._latest.pop(program, None)

    def _fork(self, program: PythonProgram, entry: str, process: RequestedProcess) -> bool:
        """Request a process from a template, and return whether there is one."""
        process.attempts = 1  # the attempts that count are those of the program
        try:
            template = self._find(program)
        except OSError:
            return False
        if template is not None:
            template.link.fork(process, entry, msgspec.to_builtins(program.start))
        return template is not None

    def _find(self, program: PythonProgram) -> _Template | None:
        """Return the template for a program, which may only begin to load now; None if its templates keep failing."""
        if former := self._latest.get(program):
            if not (former.link.is_closed or program.start.token in former.refused):
                return former
            program.failures += former.link.has_failed
            del self._latest[program]
        if program.failures >= FAILURES_MAX:
            return None
        unsafe = self._list_unsafe(program)
        self._templates = [template for template in self._templates if template.link.is_usable]
        alike = (template for template in self._templates if template.key == program.key)
        fitting = [found for found in alike if program.accepts(found.modules, unsafe, is_ready=found.link.is_ready)]
        template = max(fitting, key=lambda found: (found.link.is_ready, len(found.modules)), default=None)
        self._latest[program] = template or self._load(program, program.order(unsafe))
        return self._latest[program]

    def _load(self, program: PythonProgram, order: TemplateOrder) -> _Template:
        idle = sorted((found for found in self._templates if found.link.idle_s), key=lambda found: -found.link.idle_s)
        # One that is loading ahead of this program's calls would compete with the one that they need.
        ahead = [found for found in idle if found.key == program.key and not found.link.is_ready]
        for template in (*ahead, *idle[: max(0, len(self._templates) - len(ahead) + 1 - TEMPLATES_MAX)]):
            self._sources.end(template.link)
        if IS_DEBUGGING:
            log_debug("a template begins to import %s", order.modules)
        template = _Template(self._sources.open_link(partial(self._start, program, order)), program.key, order.modules)
        template.link.on_answer = partial(self._take_answer, template, program.software)
        self._templates.append(template)
        return template

    def _start(self, program: PythonProgram, order: TemplateOrder, channel: int) -> RequestedProcess:
        with describe_template(channel, self._scratch, msgspec.msgpack.encode(order)) as descriptors:
            if program.viewed is not None:
                return self._sources.start_viewed(program.viewed, descriptors)
            process = RequestedProcess(descriptors, lambda it: self._sources.fork(it, f"{_MAIN}:become_template"))
            process.place()
            return process

    def _take_answer(self, template: _Template, software: Hashable, answer: tuple[Any, ...]) -> None:
        match answer:
            case ("unsafe", module, reason):
                if IS_DEBUGGING:
                    log_debug("worker processes import %s themselves, since it %s", module, reason)
                self._unsafe[software, module] = time.monotonic()
            case ("refused", _, program, change):
                if IS_DEBUGGING and template.link.is_usable:
                    log_debug("a template is outdated, because of %s", change or "a failed fork")
                template.refused.add(msgspec.convert(program, ProgramStart).token)

    def _list_unsafe(self, program: PythonProgram) -> dict[str, float]:
        self._unsafe = {key: at for key, at in self._unsafe.items() if time.monotonic() - at < UNSAFE_S}
        return {module: at for (software, module), at in self._unsafe.items() if software == program.software}
