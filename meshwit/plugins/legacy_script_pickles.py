"""Load scripts that releases up to 016adeb pickled in their compiled form, by compiling their source again.

This module answers to the name `meshwit.lang.program`, which such a pickle imports before any other. The rest of the
pickle has to load too, but is then discarded. So its nodes, and the functions that no longer exist, get a placeholder.
"""

import pkgutil
from typing import Any, Final

from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.offer import Offer
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import OWN, Registry, load_controller

_REMOVED_FUNCTIONS: Final = {
    "meshwit.plugins.blender.controller:Render": ("Scene",),
    "meshwit.plugins.matrices.arithmetic": ("divided", "scaled"),
    "meshwit.plugins.variables.maps": ("merged",),
    "meshwit.plugins.variables.numbers": ("number_range",),
    "meshwit.plugins.variables.simple": ("_joined", "_joined_items", "_negated"),
}


class _Placeholder:
    """Takes the place of a node or function of the compiled form."""

    def __init__(self, *fields: object) -> None:
        pass


def _recompile(
    jobs: object, warnings: object, text: str, filename: str, offer: Offer, file_tasks: bool = True
) -> CompiledScript:
    """Compile a script from the fields of its pickle. Raises ScriptError."""
    registry = installed()
    references = dict.fromkeys(activity.controller for activity in offer.activities.values())
    if any(each not in registry.controllers and not each.startswith(OWN) for each in references):
        # The caller had its own registry, whose controllers win over installed ones that claim the same names.
        registry = Registry([*map(load_controller, references), *registry.controllers.values()], faults={})
    return compile_script(text, registry.offer, filename).with_file_tasks(file_tasks)


class _ProgramType(type):
    """The old class builds today's scripts, and recognizes them for a pickled function that calls `isinstance`."""

    def __call__(cls, *fields: Any) -> CompiledScript:
        return _recompile(*fields)

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, CompiledScript)


def __getattr__(name: str) -> object:
    if not name[0].isupper():
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name != "Program":
        return _Placeholder
    for reference, functions in _REMOVED_FUNCTIONS.items():
        owner = pkgutil.resolve_name(reference)
        for function in functions:
            if not hasattr(owner, function):
                setattr(owner, function, _Placeholder)
    return _ProgramType(name, (), {"__module__": __name__})
