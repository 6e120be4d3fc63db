"""Programs that call `cache_clear()`, which does not reach the caches of worker processes.

The call leaves no trace in a cache that only tasks have filled, so it is found in the program's text.
"""

from __future__ import annotations

import ast
import logging
import weakref
from collections import defaultdict
from contextlib import suppress
from functools import cache, lru_cache
from itertools import chain
from types import FunctionType, ModuleType
from typing import Final

from meshwit.pycall.caller_state.module_names import name_of, parsed
from meshwit.pycall.caller_state.module_settings import SETTINGS, main_texts
from meshwit.pycall.caller_state.program_state import is_own_file
from meshwit.pycall.outer_variables import is_named_by_program, outer_uses, reached_from, unbound

_NAME: Final = "cache_clear"
_CACHED: Final = type(cache(int))
_seen: weakref.WeakSet[object] = weakref.WeakSet()
_log = logging.getLogger("meshwit")


def may_clear_caches() -> bool:
    """True if the main file or a cell so far uses `cache_clear`, also by way of the modules beside the program."""
    return _is_reached(len(main_texts()), len(SETTINGS.sources)) or is_named_by_program(_NAME)


@lru_cache(1)
def _is_reached(cells: int, modules: int) -> bool:
    main = [text.encode(errors="replace") if isinstance(text, str) else text for text in main_texts()[:cells]]
    sources = SETTINGS.sources[:modules]
    if not any(_NAME.encode() in text for text in (*main, *sources)):
        return False
    pending = {name for text in main for _, names in _uses(text) for name in names}
    by_definition: defaultdict[str, set[str]] = defaultdict(set)
    for defined, names in chain.from_iterable(map(_uses, sources)):
        (by_definition[defined] if defined else pending).update(names)
    while pending and _NAME not in pending:
        pending = {used for name in pending for used in by_definition.pop(name, ())}
    return bool(pending)


@cache
def _uses(text: bytes) -> list[tuple[str, set[str]]]:
    """For each outer statement: the function or class that it defines, if any, and the names in it."""
    return [(getattr(line, "name", ""), {*map(name_of, ast.walk(line))}) for line in parsed(text).body]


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
    reached = reached_from(function)
    is_cleared_in_task = any(_NAME in each.__code__.co_names for each in reached)
    return not is_cleared_in_task and any(
        type(vars(value).get(str(member)) if type(value) is ModuleType else value) is _CACHED
        for each in reached
        for _, value, member in outer_uses(each)
    )
