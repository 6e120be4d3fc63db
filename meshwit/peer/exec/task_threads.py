"""Gives numerical libraries as many threads as a task has cores.

Each of them starts a thread for every core of the device by default. Where a task runs on each core, they wait for each
other: twelve singular value decompositions take ten times as long. Variables that the user has set are respected.
"""

import importlib
import os
import sys
from collections.abc import Callable
from typing import Any, Final

from meshwit.bench.cores import usable_cores
from meshwit.lazy import lazy_module
from meshwit.system.known_tools import THREAD_LIMITS

threadpoolctl = lazy_module("threadpoolctl")

_FIXED_POOLS: Final = {"numba": "NUMBA_NUM_THREADS", "polars": "POLARS_MAX_THREADS"}
"""Libraries that size their pool once per process. numba raises an error if its variable changes afterwards."""


class TaskThreads:
    """The limit of this worker process."""

    def __init__(self) -> None:
        self._cores = 0
        self._limits: Any = None
        self._was_limited = False
        self.variables: dict[str, str] = {}
        """Environment variables that are set for libraries which are loaded later."""
        self.fixed_variables: dict[str, str] = {}
        """The same for `_FIXED_POOLS`."""

    def limit_threads(self, function: Callable[[Any], Any], cores: int) -> Callable[[Any], Any]:
        """Wrap a function to use that many threads; 0 for each library's default."""

        def call(item: Any) -> Any:
            if self._cores != cores:
                self.limit(cores)
            return function(item)

        return call

    def reconsider(self) -> None:
        """Reread the changed variables before the next call."""
        self._cores = -1

    def limit_fixed_pools(self, cores: int) -> None:
        """Set the limit of those `_FIXED_POOLS` that are not imported yet."""
        for module, name in _FIXED_POOLS.items():
            if module not in sys.modules and os.environ.get(name) == self.fixed_variables.pop(name, None):
                os.environ.pop(name, None)
                if cores:
                    os.environ[name] = self.fixed_variables[name] = str(cores)

    def limit(self, cores: int) -> None:
        """Apply a limit now, to the loaded libraries and to later ones."""
        self.limit_fixed_pools(cores)
        self._cores = cores
        if self._limits is not None:
            self._limits.restore_original_limits()
            self._limits = None
        for name, value in self.variables.items():  # libraries that are loaded later read them
            if os.environ.get(name) == value:
                del os.environ[name]
        self.variables = {}
        wanted = [int(os.environ[name]) for name in THREAD_LIMITS.names if os.environ.get(name, "").isdecimal()]
        if cores and not wanted:
            self.variables = dict.fromkeys(THREAD_LIMITS.names, str(cores))
            os.environ.update(self.variables)
            self._was_limited = True
        if cores or self._was_limited:  # a library that was loaded under a limit takes it for its own default
            if "numpy" in sys.modules:  # waits for another thread that may be loading its library just now
                importlib.import_module("numpy")
            self._limits = threadpoolctl.threadpool_limits(max([1, *wanted]) if wanted else cores or usable_cores())


THREADS: Final = TaskThreads()
"""Process-wide instance."""
