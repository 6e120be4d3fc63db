"""Runs a command with the environment that this device has built for the command's Python.

A run that looks for a package which the environment lacks is stopped; see `environments.import_stop`. It then fails as
a Python call would, so that its peer builds again while the leader gives the run to any device.
"""

import os
import tempfile
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.environments import import_stop
from meshwit.environments.descriptions import (
    BUILT_PYTHON_VARIABLE,
    NOT_BUILT,
    STARTUP_VARIABLE,
    BuiltPython,
    LackingPackagesError,
)
from meshwit.environments.differences import Differences, compare_environment
from meshwit.files.blob_store import BlobStore
from meshwit.files.unpacked_modules import unpack_modules
from meshwit.programs.execution import execute
from meshwit.programs.messages import Packed, RunRequest, unpack
from meshwit.programs.process import STOP_FILE_VARIABLE
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_variables import adapt_variables
from meshwit.system import SYSTEM

_SEARCH_VARIABLE: Final = "MESHWIT_PYTHON_OWN_PATH"
"""Its entries are relative in the request, and are in the copy when the run starts."""


def execute_with_python(packed: Any, host: RunHost) -> Packed:
    """Act as `execute`, for a step whose variables describe a `BuiltPython`. Also raises LackingPackagesError."""
    variables = dict(host.variables)
    if not (encoded := variables.pop(BUILT_PYTHON_VARIABLE)):
        raise LackingPackagesError((NOT_BUILT,))
    host, request = host._replace(variables=variables), unpack(packed, RunRequest)
    built, differences = _read(encoded)
    if not built.folder:
        return execute(packed, host)[1]
    command = built.caller.command
    assert command is not None and isinstance(host.store, BlobStore)
    with tempfile.TemporaryDirectory(prefix="meshwit-python-", ignore_cleanup_errors=True) as private:
        log, startup = Path(private, "log"), Path(private, "startup.py")
        archives = [str(unpack_modules(host.store, blob, host.scratch)) for blob in command.archives]
        watched = Differences([], [], {}, []) if request.is_final else differences
        startup.write_text(_write_startup(log, watched, archives), encoding="utf-8")
        programs = (Path(built.folder) / SYSTEM.venv_python).parent
        added = {
            "PATH": os.pathsep.join([str(programs), adapt_variables(request, host).variables.get("PATH", os.defpath)]),
            "VIRTUAL_ENV": built.folder,
            STARTUP_VARIABLE: str(startup),
            STOP_FILE_VARIABLE: str(log),
        }
        search_path = {os.fsencode(_SEARCH_VARIABLE): list(map(os.fsencode, command.search_path))}
        replaced = {spelled[0] for spelled, _ in command.replacements}
        request = msgspec.structs.replace(
            request,
            programs=[name for name in request.programs if name not in replaced],
            variables=request.variables | {os.fsencode(name): os.fsencode(value) for name, value in added.items()},
            folder_variables=request.folder_variables | search_path,
        )
        host = host._replace(replacements=dict(command.replacements))
        reply = execute((msgspec.msgpack.encode(request), packed[1]), host)[1]
        if log.exists():
            lacking = set(log.read_text(encoding="utf-8").split()) - {import_stop.STOPPED}
            raise LackingPackagesError(tuple(sorted(lacking)))
        return reply


@lru_cache(4)
def _read(encoded: str) -> tuple[BuiltPython, Differences]:
    built = msgspec.json.decode(encoded, type=BuiltPython)
    return built, compare_environment(built) if built.folder else Differences([], [], {}, [])


def _write_startup(log: Path, differences: Differences, archives: Sequence[str]) -> str:
    own = f"[*filter(None, os.environ.get({_SEARCH_VARIABLE!r}, '').split(os.pathsep)), *{archives!a}]"
    source = Path(import_stop.__file__).read_text(encoding="utf-8")
    return f"{source}\ninstall({str(log)!a}, **{differences._asdict()!a}, own={own})\n"
