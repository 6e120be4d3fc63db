"""Explain to a caller running in-process why the mesh's other devices are not used."""

import contextlib
import os
import sys
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path

from meshwit.client.connection.waiting_peers import warn_awaiting_admission
from meshwit.client.console import log_warning
from meshwit.model.display_text import sanitize
from meshwit.model.job_variables import IN_RUN_VARIABLE
from meshwit.peer.control.api import MeshView, PeerError
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.peer.control.views import Finding
from meshwit.peer.trust.profile_marks import is_marked
from meshwit.system.home import ADDRESS_BOOK_FILE


@cache
def warn_working_alone() -> None:
    """Warn once per process, if the device has met others or is waiting to."""
    warn_awaiting_admission()
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: a user without a home
        if any((folder / ADDRESS_BOOK_FILE).exists() for folder in profile_folders(home_folder())):
            log_warning(
                "no peer is running on this device, so the program works alone: `meshwit up` connects it to "
                "the other devices"
            )


def format_notices(notices: Sequence[Finding]) -> list[str]:
    """One line per problem on this device, with its fix."""
    return [sanitize(f"{each.what}: {each.why}; {each.do}") for each in notices]


def is_in_task() -> bool:
    """True in a worker process or a run. Calls from there use processes of their own: those of the peer may all be
    busy with tasks that wait like this one."""
    spec = getattr(sys.modules["__main__"], "__spec__", None)
    return IN_RUN_VARIABLE in os.environ or (spec is not None and spec.name == "meshwit.peer.exec.worker_main")


def warn_unusable_members(
    folder: Path, mesh: Callable[[], MeshView], warn: Callable[[str], None] = log_warning
) -> None:
    """Warn if the peer of this profile folder is rejected by its mesh, or cannot work with some members."""
    if is_marked(folder):
        with contextlib.suppress(PeerError):
            for text in format_notices(mesh().notices):
                warn(text)
