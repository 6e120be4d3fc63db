"""Keep the released names of modules that have moved.

Pickles and settings refer to our functions by module name, and travel in both directions between releases. So this
release must both accept and emit the old names: `ReleasedNameFinder` imports them, and `use_released_name` makes
pickle write them. The functions and classes that pickles name in these modules must not be renamed.
"""

import importlib
import sys
from types import FunctionType, ModuleType

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
else:
    ModuleSpec = type(__spec__)  # that module imports `warnings`, and `meshwit-cc` starts once per file

MOVED = {
    "meshwit.bench.requirement_parser": "meshwit.requirements.parser",
    "meshwit.bench.requirement_tree": "meshwit.requirements.conditions",
    "meshwit.bench.requirement_values": "meshwit.requirements.values",
    "meshwit.bench.requirements": "meshwit.requirements.expressions",
    "meshwit.client.training.group": "meshwit.client.training.python_api",
    "meshwit.files.encoding": "meshwit.files.text_encodings",
    "meshwit.model.parameters": "meshwit.lang.parameter_binding",
    "meshwit.peer.exec.foreign_files": "meshwit.pycall.worker.file_guard",
    "meshwit.peer.exec.grouped_calls": "meshwit.pycall.worker.grouped_calls",
    "meshwit.peer.exec.program_settings": "meshwit.pycall.worker.caller_settings",
    "meshwit.peer.exec.served_calls": "meshwit.pycall.worker.served_calls",
    "meshwit.peer.exec.task_messages": "meshwit.pycall.worker.task_logging",
    "meshwit.plugins.by_value": "meshwit.pycall.pickling.by_value",
    "meshwit.plugins.image.coding": "meshwit.plugins.image.file_formats",
    "meshwit.plugins.mapped_arrays": "meshwit.pycall.pickling.mapped_arrays",
}
"""The current name for each released one."""
RETIRED = {
    "meshwit.bench.resources": "meshwit.requirements.resources",
    "meshwit.client.import_names": "meshwit.pycall.routing",
    "meshwit.lang.hints.declared": "meshwit.lang.hints.controller_hints",
    "meshwit.lang.program": "meshwit.plugins.legacy_script_pickles",
    "meshwit.lang.text": "meshwit.lang.value_text",
    "meshwit.parameters": "meshwit.lang.parameter_binding",
    "meshwit.peer.control.client": "meshwit.client.connection.control_client",
    "meshwit.peer.control.job_client": "meshwit.client.connection.job_client",
    "meshwit.text_encoding": "meshwit.files.text_encodings",
}
"""Names in saved pickles that a later release could not import. They are accepted, and never written."""
_ACCEPTED = MOVED | RETIRED


def released_name(module: str) -> str:
    """Return the name under which every release can import a moved module."""
    return next(old for old, current in MOVED.items() if current == module)


def use_released_name(module: str) -> None:
    """Make pickle refer to a module's functions and classes by its released name. Call it at the module's end."""
    old = released_name(module)
    for value in vars(sys.modules[module]).values():
        if (type(value) is FunctionType or issubclass(type(value), type)) and value.__module__ == module:
            value.__module__ = old
    sys.modules.setdefault(old, sys.modules[module])  # cloudpickle looks only here


class ReleasedNameFinder:
    """An import hook that resolves a released name to the current module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Claim the released names."""
        return ModuleSpec(name, self) if name in _ACCEPTED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Import the current module before a placeholder becomes visible to other threads."""
        importlib.import_module(_ACCEPTED[spec.name])

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder. A thread that already holds it finds the same names there."""
        current = sys.modules[module.__name__] = sys.modules[_ACCEPTED[module.__name__]]
        vars(module).update(vars(current) | vars(module))
