"""Replaces built-in functions in a way that their users do not notice."""

import builtins
import gc
import io
import os
import sys
from collections.abc import Callable, Mapping
from functools import update_wrapper
from types import ModuleType
from typing import Any

type Function = Callable[..., Any]


class _Replacement(staticmethod):  # type: ignore[type-arg]
    """Like a built-in function, it does not become a method in a class, and is pickled by name."""

    def __reduce__(self) -> str:
        return self.__name__


def replace(module: ModuleType, name: str, wrap: Callable[[Function], Function], module_name: str = "") -> None:
    """Replace a function of a module, if this version of Python has it."""
    if (original := getattr(module, name, None)) is None:
        return
    replacement = _Replacement(update_wrapper(wrap(original), original, updated=()))
    replacement.__module__, replacement.__name__ = module_name or module.__name__, name
    setattr(module, name, replacement)
    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks, os.supports_effective_ids):
        if original in supported:
            supported.add(replacement)


def replace_everywhere(module: ModuleType, wrappers: Mapping[str, Callable[[Function], Function]]) -> None:
    """Replace functions of a module, also in the modules that have imported them from there or define them."""
    names = {id(getattr(module, name)): name for name in wrappers if hasattr(module, name)}
    for name in names.values():
        replace(module, name, wrappers[name])
    for holder in [vars(each) for each in list(sys.modules.values()) if type(each) is ModuleType]:
        holder.update({key: getattr(module, names[id(old)]) for key, old in list(holder.items()) if id(old) in names})


def replace_open(wrap: Callable[[Function], Function]) -> None:
    """Replace `open`, also in modules that have stored it already, as NumPy does."""
    original = io.open
    replace(io, "open", wrap)
    holders = [each for each in gc.get_referrers(original) if type(each) is dict]
    # The collector does not know the modules that were frozen before a fork.
    holders += [vars(module) for module in list(sys.modules.values()) if type(module) is ModuleType]
    for names in (vars(builtins), *holders):
        if names is not vars(sys.modules["_io"]) and "__wrapped__" not in names:
            names.update({name: io.open for name, value in list(names.items()) if value is original})


def copy_module(module: ModuleType) -> ModuleType:
    """A module with the present contents of another."""
    copy = ModuleType(module.__name__)
    vars(copy).update(vars(module))
    return copy
