"""Stops the clock of a task while the task imports modules, so that time limits count the activity alone.

The first call of an activity often imports a large library, which takes longer than many limits allow, and the next
worker process would import it again. Only imports of the main thread count: tasks run there.
"""

from __future__ import annotations

import builtins
import importlib
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any

from meshwit.peer.exec import progress_page


class ImportClock:
    """Notes on a progress page how long tasks import."""

    def __init__(self, cells: memoryview) -> None:
        self._cells = cells
        self._main = threading.main_thread().ident

    def install(self) -> None:
        """Observe all imports of this process from now on."""
        plain = builtins.__import__
        observed, modules = self.observed(plain), sys.modules

        def statement(
            name: str, globals: Any = None, locals: Any = None, fromlist: Sequence[str] | None = (), level: int = 0
        ) -> Any:
            load = plain if not fromlist and not level and name in modules else observed
            return load(name, globals, locals, fromlist, level)

        builtins.__import__ = statement
        importlib.import_module = self.observed(importlib.import_module)

    def observed(self, load: Callable[..., Any]) -> Callable[..., Any]:
        """The function, with the clock of the present task stopped while it runs."""

        @wraps(load)
        def loads(*arguments: Any, **named: Any) -> Any:
            cells = self._cells
            if cells[progress_page.IMPORTING_NS] or threading.get_ident() != self._main:
                return load(*arguments, **named)
            began = cells[progress_page.IMPORTING_NS] = time.perf_counter_ns()
            try:
                return load(*arguments, **named)
            finally:  # in this order, so a concurrent reader can only underestimate the task's age
                cells[progress_page.STARTED_NS] += time.perf_counter_ns() - began
                cells[progress_page.IMPORTING_NS] = 0

        return loads
