"""Programs that call `cache_clear()`, which does not reach the caches of worker processes.

The call leaves no trace in a cache that only tasks have filled, so it is found in the program's text.
"""

from __future__ import annotations

import logging
import sys
import weakref
from contextlib import suppress
from functools import cache, lru_cache
from types import FunctionType, ModuleType
from typing import Final

from meshwit.client.module_settings import SETTINGS, main_text
from meshwit.client.outer_variables import is_named_by_program, outer_uses, reached_from, unbound
from meshwit.client.program_state import is_own_file

_NAME: Final = "cache_clear"
_CACHED: Final = type(cache(int))
_seen: weakref.WeakSet[object] = weakref.WeakSet()
_log = logging.getLogger("meshwit")


def may_clear_caches() -> bool:
    """True if the main file, a cell so far, or a module beside the program names `cache_clear`."""
    return SETTINGS.clears_caches or _is_in_main(len(_cells())) or is_named_by_program(_NAME)


def _cells() -> list[str]:
    return vars(sys.modules["__main__"]).get("_ih") or []


@lru_cache(1)
def _is_in_main(cells: int) -> bool:
    return any(_NAME in cell for cell in _cells()) if cells else _NAME.encode() in main_text()


def tell_of_kept_caches(function: object) -> None:
    """Warn once of a function with a cache that goes to an executor whose processes may have filled it."""
    if not may_clear_caches():
        return
    with suppress(Exception):  # objects such as proxies raise all kinds when they are looked at
        _, plain = unbound(function)
        code = getattr(plain, "__code__", plain)
        if code not in _seen:
            _seen.add(code)
            if _uses_cache(plain):
                name = getattr(plain, "__name__", "a function")
                _log.warning("`cache_clear()` does not reach the tasks of %s: use a new Executor", name)


def _uses_cache(function: object) -> bool:
    if type(function) is not FunctionType or not is_own_file(function.__code__.co_filename):
        return type(function) is _CACHED
    return any(
        type(vars(value).get(str(member)) if type(value) is ModuleType else value) is _CACHED
        for each in reached_from(function)
        for _, value, member in outer_uses(each)
    )
