"""meshwit runs readable scripts on all your devices, as if they were one computer.

    outcome = meshwit.run('Job:Main() { Trace("hello"); }')

The public names load on first use: a worker process and `meshwit --help` need few of them.
"""

import importlib
import sys

from meshwit.version import __version__ as __version__

TYPE_CHECKING = False  # importing `typing` would double the start time of `meshwit-cc`
if TYPE_CHECKING:
    from typing import Any

    from meshwit import aio, control
    from meshwit.client.each.python_api import each
    from meshwit.client.executor.executor import Executor, map
    from meshwit.client.executor.map_results import MapItems
    from meshwit.client.executor.named_maps import MapJob, fetch, fetch_items
    from meshwit.client.executor.pool import Pool
    from meshwit.client.mesh import MeshJob, attach, jobs, peers, submit
    from meshwit.client.session import Session, compile, run, run_async
    from meshwit.client.task_errors import TaskError
    from meshwit.client.training.python_api import TrainingError, train
    from meshwit.lang.compiled_script import Program
    from meshwit.lang.diagnostics import Diagnostic, ScriptError
    from meshwit.lang.parameter_binding import ParameterError
    from meshwit.outcome import JobError, JobState, Outcome
    from meshwit.peer.control.api import PeerError
    from meshwit.peer.control.views import JobView, PeerView


class _MovedModuleFinder:
    """The last import hook, which is asked only for modules that do not exist. Stored pickles may name such."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> Any:
        if not name.startswith("meshwit."):
            return None
        return importlib.import_module("meshwit.moved_modules").find_moved_module(name)


sys.meta_path.append(_MovedModuleFinder())

_HOMES = {
    "Executor": "meshwit.client.executor.executor",
    "Pool": "meshwit.client.executor.pool",
    "TaskError": "meshwit.client.task_errors",
    "map": "meshwit.client.executor.executor",
    "MapJob": "meshwit.client.executor.named_maps",
    "fetch": "meshwit.client.executor.named_maps",
    "fetch_items": "meshwit.client.executor.named_maps",
    "MapItems": "meshwit.client.executor.map_results",
    "Diagnostic": "meshwit.lang.diagnostics",
    "JobView": "meshwit.peer.control.views",
    "PeerView": "meshwit.peer.control.views",
    "MeshJob": "meshwit.client.mesh",
    "JobError": "meshwit.outcome",
    "JobState": "meshwit.outcome",
    "Outcome": "meshwit.outcome",
    "ParameterError": "meshwit.lang.parameter_binding",
    "PeerError": "meshwit.peer.control.api",
    "Program": "meshwit.lang.compiled_script",
    "ScriptError": "meshwit.lang.diagnostics",
    "Session": "meshwit.client.session",
    "attach": "meshwit.client.mesh",
    "compile": "meshwit.client.session",
    "each": "meshwit.client.each.python_api",
    "train": "meshwit.client.training.python_api",
    "TrainingError": "meshwit.client.training.python_api",
    "jobs": "meshwit.client.mesh",
    "peers": "meshwit.client.mesh",
    "run": "meshwit.client.session",
    "run_async": "meshwit.client.session",
    "submit": "meshwit.client.mesh",
}

__all__ = [
    "Diagnostic",
    "Executor",
    "JobError",
    "JobState",
    "JobView",
    "MapItems",
    "MapJob",
    "MeshJob",
    "Outcome",
    "ParameterError",
    "PeerError",
    "PeerView",
    "Pool",
    "Program",
    "ScriptError",
    "Session",
    "TaskError",
    "TrainingError",
    "aio",
    "attach",
    "compile",
    "control",
    "each",
    "fetch",
    "fetch_items",
    "jobs",
    "map",
    "peers",
    "register_joblib",
    "run",
    "run_async",
    "submit",
    "train",
]


def register_joblib() -> None:
    """Register the backend for `joblib.parallel_config("meshwit")`. Raises ImportError if joblib is not installed."""
    importlib.import_module("meshwit.client.joblib_backend")


def __getattr__(name: str) -> Any:
    if name in ("aio", "control"):
        return importlib.import_module(f"meshwit.{name}")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'meshwit' has no attribute {name!r}")
    return getattr(importlib.import_module(home), name)
