"""Decides which of Python's functions must be replaced for a caller."""

import os
from collections.abc import Sequence
from typing import Any

from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.worker.conventions import file_functions, path_objects, separators
from meshwit.pycall.worker.conventions.text_files import TextFiles
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.pycall.worker.redirection import locations, program_paths
from meshwit.system import SYSTEM


class Conventions:
    """Those of this process's one caller. Unpickling it applies them in a child that was not forked."""

    def __init__(self, fields: Sequence[Any] | None = None, guard: ForeignFiles | None = None) -> None:
        self._system: CallerSystem | None = None
        self._guard: ForeignFiles | None = None
        self._text = TextFiles()
        self._has_spelling = False
        if fields is not None:
            self.follow(fields, guard)

    def __reduce__(self) -> tuple[Any, ...]:
        return Conventions, (self._system, self._guard)

    def follow(self, fields: Sequence[Any], guard: ForeignFiles | None) -> None:
        """Apply the fields of a `CallerSystem`. Without a `guard`, calls use the caller's disk. Raises LookupError."""
        system = self._system = CallerSystem(*fields[: len(CallerSystem._fields)])
        self._text.follow(system)
        if guard is None:
            return
        has_other_separator = system.is_windows != (SYSTEM.name == "windows")
        guard.follow(system, separators.to_device if has_other_separator else str)
        if self._guard is None:
            self._guard = guard
            file_functions.order_listings(guard.spell_listed, guard.is_callers, guard.sort_listing)
            if guard.paths is not None:
                locations.install(guard, has_other_separator=has_other_separator)
            if has_other_separator:
                path_objects.install(os.getcwd())
                separators.install()
                file_functions.follow_renames(guard.is_callers, is_for_windows=system.is_windows)
        if (has_other_separator or system.ignores_case or guard.paths) and not self._has_spelling:
            self._has_spelling = True
            file_functions.spell_paths(guard.spell, guard.spell_target)
            program_paths.install(guard)
