"""Remembers how long the calls of each function have taken, and derives the size of their groups."""

import math
import statistics
import threading
from collections import OrderedDict, deque
from collections.abc import Hashable
from typing import Final

from meshwit.pycall.large_functions import identify_function

SHORT_S: Final = 0.001
"""Calls up to this long go in groups."""
GROUP_S: Final = 0.01
"""Target group duration. If lower, task overhead dominates; if higher, slots finish unevenly."""
GROUP_CALLS_MAX: Final = 2048
GROUPS_PER_SLOT: Final = 4
"""A map has at least this many tasks for each slot, like that of `multiprocessing`, in case its calls are long now."""
SAMPLES_MAX: Final = 5
"""If lower, a call that has imported a module prevents groups. If higher, a change of length is noticed later."""
FUNCTIONS_MAX: Final = 256


class CallDuration:
    """The latest durations of one function, as worker processes have measured them. Thread-safe."""

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=SAMPLES_MAX)

    def note(self, seconds: float, calls: int = 1) -> None:
        """Note the duration of a task. An infinite one, as of a group that was cut short, refutes the earlier ones."""
        if 0 <= seconds < math.inf:
            self._samples.append(seconds / calls)
        else:
            self._samples.clear()

    @property
    def group_size(self) -> int:
        """How many calls make a group; 0 unless they are known to be short."""
        call_s = statistics.median_low(self._samples.copy() or [math.inf])
        return min(GROUP_CALLS_MAX, math.ceil(GROUP_S / max(call_s, 1e-9))) if call_s <= SHORT_S else 0


class CallDurations:
    """Those of the functions that were mapped most recently. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known: OrderedDict[Hashable, CallDuration] = OrderedDict()

    def find(self, function: object) -> CallDuration:
        """Return the record of a function, which may be new."""
        key = identify_function(function)
        with self._lock:
            found = self._known[key] = self._known.pop(key, CallDuration())
            if len(self._known) > FUNCTIONS_MAX:
                self._known.popitem(last=False)
        return found
