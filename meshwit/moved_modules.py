"""Load stored pickles that name modules which have moved since.

Job records and users' files refer to our functions and classes by module and name. So those that a pickle can name
must not be renamed, and a module that moves needs an entry here. This is imported only after an import has failed.
"""

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

MOVED: Final = {
    "meshwit.bench.requirement_parser": "meshwit.requirements.parser",
    "meshwit.bench.requirement_tree": "meshwit.requirements.conditions",
    "meshwit.bench.requirement_values": "meshwit.requirements.values",
    "meshwit.bench.requirements": "meshwit.requirements.expressions",
    "meshwit.bench.resources": "meshwit.requirements.resources",
    "meshwit.client.import_names": "meshwit.pycall.routing",
    "meshwit.client.training.group": "meshwit.client.training.python_api",
    "meshwit.executor": "meshwit.client.executor.executor",
    "meshwit.files.encoding": "meshwit.files.text_encodings",
    "meshwit.lang.hints.declared": "meshwit.lang.hints.controller_hints",
    "meshwit.lang.program": "meshwit.plugins.legacy_script_pickles",
    "meshwit.lang.text": "meshwit.lang.value_text",
    "meshwit.model.parameters": "meshwit.lang.parameter_binding",
    "meshwit.parameters": "meshwit.lang.parameter_binding",
    "meshwit.peer.control.client": "meshwit.client.connection.control_client",
    "meshwit.peer.control.job_client": "meshwit.client.connection.job_client",
    "meshwit.peer.exec.foreign_files": "meshwit.pycall.worker.file_guard",
    "meshwit.peer.exec.grouped_calls": "meshwit.pycall.worker.grouped_calls",
    "meshwit.peer.exec.program_settings": "meshwit.pycall.worker.caller_settings",
    "meshwit.peer.exec.served_calls": "meshwit.pycall.worker.served_calls",
    "meshwit.peer.exec.task_messages": "meshwit.pycall.worker.task_logging",
    "meshwit.plugins.by_value": "meshwit.pycall.pickling.by_value",
    "meshwit.plugins.image.coding": "meshwit.plugins.image.file_formats",
    "meshwit.plugins.mapped_arrays": "meshwit.pycall.pickling.mapped_arrays",
    "meshwit.streams": "meshwit.client.task_errors",
    "meshwit.text_encoding": "meshwit.files.text_encodings",
}
"""The current name for each stored one."""


def find_moved_module(name: str) -> ModuleSpec | None:
    """Return how to import a module by its stored name, or None if no module had that name."""
    return ModuleSpec(name, _MovedModuleLoader()) if name in MOVED else None  # type: ignore[arg-type]


class _MovedModuleLoader:
    def create_module(self, spec: ModuleSpec) -> None:
        """Import the current module before a placeholder becomes visible to other threads."""
        importlib.import_module(MOVED[spec.name])

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder. A thread that already holds it finds the same names there."""
        current = sys.modules[module.__name__] = sys.modules[MOVED[module.__name__]]
        vars(module).update(vars(current) | vars(module))
