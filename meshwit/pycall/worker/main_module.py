"""Makes `__main__` of a worker process stand for the main module of its caller.

pickle finds functions and classes by module and name, in a task as anywhere. Each function that was sent by value has
its own copy of the caller's globals, so names are looked up in the copies of the functions that are running.
"""

import pickle
import sys
import threading
import traceback
from collections import ChainMap
from contextlib import suppress
from types import ModuleType
from typing import Any

from meshwit.pycall.pickling.by_value import dumps_by_value, received_classes


class MainNames:
    """The names of the caller's main module that this process knows. Creating it replaces `__main__`.

    Args:
        inherited: the `snapshot` of the parent process. It is loaded on first use, when `sys.path` is set.
    """

    def __init__(self, inherited: bytes = b"") -> None:
        self._inherited = inherited
        self._namespaces: list[dict[str, Any]] = []
        self._original = sys.modules["__main__"]
        module = sys.modules["__main__"] = ModuleType("__main__")
        vars(module).update(__spec__=self._original.__spec__, __getattr__=self._find)

    def snapshot(self) -> bytes:
        """A pickle of the names, without the values that cannot be pickled."""
        names = {name: value for name, value in self._visible().items() if not name.startswith("__")}
        with suppress(Exception):  # pickle can raise anything
            return dumps_by_value(names)
        for name, value in list(names.items()):
            try:
                dumps_by_value(value)
            except Exception:
                del names[name]
        return dumps_by_value(names)

    def _find(self, name: str) -> Any:
        if not name.startswith("__") and name in (names := self._visible()):
            return names[name]
        raise AttributeError(f"module '__main__' has no attribute {name!r}: tasks get only the names that they use")

    def _visible(self) -> ChainMap[str, Any]:
        if self._inherited:
            data, self._inherited = self._inherited, b""
            self._namespaces = [pickle.loads(data)]
            vars(sys.modules["__main__"]).update(self._namespaces[0])
        # Pools and queues pickle on threads of their own, also after the task has returned.
        frame = sys._current_frames().get(threading.main_thread().ident or 0)
        running = {id(each.f_globals): each.f_globals for each, _ in traceback.walk_stack(frame)}
        running.pop(id(vars(self._original)), None)
        self._namespaces = [each for each in running.values() if each.get("__name__") == "__main__"] or self._namespaces
        return ChainMap(*self._namespaces, received_classes())
