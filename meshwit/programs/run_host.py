"""Whether this device can run a request, and with which variables."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.blob import BlobSource
from meshwit.model.job_environment import IN_RUN_VARIABLE
from meshwit.programs.messages import RunRequest
from meshwit.programs.process import shell_arguments

PROBE_VALID_S: Final = 30
_ASSIGNED: Final = re.compile(r"CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER")
_THREAD_LIMIT: Final = re.compile(r"\w+_(NUM|MAX|MAXIMUM)_THREADS")
_LOCALE: Final = re.compile(r"LANG|LC_\w+")


class RunHost(NamedTuple):
    """The device of a run.

    Attributes:
        scratch: a folder for temporary files.
        is_home: it is the caller's device.
        variables: those of the caller that this device may know.
    """

    name: str
    store: BlobSource
    scratch: Path
    is_home: bool
    variables: Mapping[str, str]


def run_environment(request: RunRequest, host: RunHost) -> dict[str, str]:
    """The variables of a run on this device."""
    own = dict(os.environ)
    if not host.is_home:
        variables = {name: value for name, value in own.items() if not _LOCALE.fullmatch(name)}
        variables |= {
            name: value for name, value in host.variables.items() if not (name in own and os.path.isabs(value))
        }
    elif host.variables:
        variables = {name: value for name, value in own.items() if _THREAD_LIMIT.fullmatch(name)} | dict(host.variables)
    else:
        variables = dict(own)
    variables |= {os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()}
    variables.pop("PWD", None)
    variables[IN_RUN_VARIABLE] = "1"
    return variables | {name: value for name, value in own.items() if _ASSIGNED.fullmatch(name)}


def check_device(request: RunRequest, host: RunHost, search_path: str | None) -> None:
    """Raise OSError or ValueError if this device cannot run the request."""
    if not host.is_home:
        if request.folder or request.in_place:
            raise PermissionError("the run needs the caller's device")
        for name in request.programs:
            if not shutil.which(name, path=search_path):
                raise FileNotFoundError(f"{name} is not installed")
    if request.probe and probe_output(request.probe[0], search_path) != request.probe[1]:
        raise ValueError(f"`{request.probe[0]}` prints something else than for the caller")


def probe_output(command: str, search_path: str | None) -> bytes:
    """The output of a command that identifies a program, cached for a short time. Raises OSError."""
    return _probed(command, search_path, int(time.monotonic() // PROBE_VALID_S))


@lru_cache(64)
def _probed(command: str, search_path: str | None, _period: int) -> bytes:
    environment = {**os.environ, "LC_ALL": "C", "PATH": search_path or os.defpath}
    arguments = shell_arguments(command, search_path)
    return subprocess.run(arguments, env=environment, input=b"", capture_output=True).stdout
