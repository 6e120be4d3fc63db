"""Generates the Python reference, as directives that make Sphinx read the signatures and docstrings."""

import importlib
import inspect
import re
from types import ModuleType

MODULES = ("meshwit", "meshwit.control", "meshwit.aio", "meshwit.plugins", "meshwit.testing")
NESTED_ARGUMENTS = re.compile(r"^ +\w+: any of$", re.MULTILINE)


def describe_modules() -> dict[str, str]:
    """Return the page of each public module by its file name."""
    return {f"{name}.rst": _describe(importlib.import_module(name)) for name in MODULES}


def lift_keyword_arguments(app: object, kind: str, name: str, value: object, options: object, lines: list[str]) -> None:
    """Turn the list below an argument `name: any of` into a section, because Sphinx cannot parse nested arguments."""
    docstring = NESTED_ARGUMENTS.sub(r"\nKeyword Args:", "\n".join(lines))
    lines[:] = docstring.split("\n")


def _describe(module: ModuleType) -> str:
    title = module.__name__
    members = {name: getattr(module, name) for name in _list_public_names(module)}
    parts = [f"{title}\n{'=' * len(title)}", f".. module:: {title}", (module.__doc__ or "").partition("\n\n")[0]]
    for name, member in members.items():
        if inspect.isfunction(member):
            parts.append(f".. autofunction:: {name}")
    parts += [f".. autoclass:: {name}" for name, member in members.items() if inspect.isclass(member)]
    return "\n\n".join(parts) + "\n"


def _list_public_names(module: ModuleType) -> list[str]:
    """Return `__all__`, or else the public functions and classes that the module defines and does not just import."""
    if hasattr(module, "__all__"):
        return list(module.__all__)

    def is_defined_here(member: object) -> bool:
        if inspect.isfunction(member):
            return member.__globals__ is vars(module)  # A wrapper has the `__module__` of the function that it wraps.
        return inspect.isclass(member) and member.__module__ == module.__name__

    return [name for name, _ in inspect.getmembers(module, is_defined_here) if not name.startswith("_")]
