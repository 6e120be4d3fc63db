"""The device of a run, and whether it can run a request."""

import os
import shutil
import subprocess
import time
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.blob import BlobSource
from meshwit.named_paths.shell_syntax import ShellScanner, split_calls
from meshwit.programs.locales import (
    check_locale,
)
from meshwit.programs.messages import RunRequest
from meshwit.programs.portability.differing_tools import find_windows_namesake
from meshwit.programs.portability.git_tools import with_git_tools
from meshwit.programs.process import shell_arguments
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.availability import ViewAccess

PROBE_VALID_S: Final = 30


class RunHost(NamedTuple):
    """The device of a run.

    Attributes:
        scratch: a folder for temporary files.
        is_home: it is the caller's device.
        variables: those of the caller that this device may know.
        is_own: it belongs to the caller's owner.
        view_access: None if its peer offers the step no view, or if there is no mesh.
        replacements: the words that start its own programs in place of the caller's; see `replace_programs`.
    """

    name: str
    store: BlobSource
    scratch: Path
    is_home: bool
    variables: Mapping[str, str]
    is_own: bool = True
    view_access: ViewAccess | None = None
    replacements: Mapping[tuple[str, ...], Sequence[str]] = {}

    def has_windows_caller(self, request: RunRequest) -> bool:
        """Whether a request comes from Windows. A stored job may show that only by its variables."""
        return (self.is_own and request.system == "windows") or self.variables.get("OS") == "Windows_NT"


def check_device(request: RunRequest, host: RunHost, search_path: str | None) -> None:
    """Raise OSError or ValueError if this device cannot run the request."""
    if not host.is_home:
        if request.folder or request.in_place:
            raise PermissionError("the run needs the caller's device")
        for name in request.programs:
            if not shutil.which(name, path=search_path):
                raise FileNotFoundError(f"{name} is not installed")
        if host.has_windows_caller(request) and SYSTEM.name != "windows":
            words = ShellScanner().feed(os.fsdecode(request.command)).words()
            if name := find_windows_namesake(split_calls(words)):
                raise FileNotFoundError(f"Windows has another program called {name}")
        if request.like_systems and SYSTEM.name not in request.like_systems:
            raise ValueError(f"the command's tools behave differently on {SYSTEM.title}")
        if len(request.command) > SYSTEM.command_bytes_max:
            raise ValueError(f"the command is longer than {SYSTEM.command_bytes_max:,} bytes")
        check_locale(request)
    if request.probe and probe_output(request.probe[0], search_path) != request.probe[1]:
        raise ValueError(f"`{request.probe[0]}` prints something else than for the caller")


def probe_output(command: str, search_path: str | None) -> bytes:
    """The output of a command that identifies a program, cached for a short time. Raises OSError."""
    return _probe(command, search_path, int(time.monotonic() // PROBE_VALID_S))


@lru_cache(64)
def _probe(command: str, search_path: str | None, _period: int) -> bytes:
    environment = with_git_tools({**os.environ, "LC_ALL": "C", "PATH": search_path or os.defpath})
    arguments = shell_arguments(command, search_path)
    return subprocess.run(arguments, env=environment, input=b"", capture_output=True).stdout
