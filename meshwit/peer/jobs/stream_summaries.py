"""Keeps the jobs of Python callers and attached commands in the list when their peer restarts. Shell."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import open_atomically
from meshwit.peer.control.views import JobView
from meshwit.system.disks.file_sync import sync_paths

FILE: Final = "stream-jobs.msgpack"
KEPT_S: Final = 30 * 86_400.0
KEPT_MAX: Final = 64
SAVE_AFTER_S: Final = 0.5


class StreamSummaries:
    """Stores the views of recent jobs in a file. `list_current` gives the jobs of this process.

    Attributes:
        earlier: the jobs of earlier processes, by id.
    """

    def __init__(self, profile: Path, list_current: Callable[[], list[JobView]]) -> None:
        self.earlier: dict[str, JobView] = {}
        self._file, self._list_current = profile / FILE, list_current
        self._timer: asyncio.TimerHandle | None = None
        with contextlib.suppress(OSError, ValueError):
            views = msgspec.msgpack.decode(self._file.read_bytes(), type=list[JobView])
            self.earlier = {view.id: _conclude(view) for view in views if time.time() - view.started < KEPT_S}

    def save_soon(self) -> None:
        """Note that a job has changed."""
        self._timer = self._timer or asyncio.get_running_loop().call_later(SAVE_AFTER_S, self._save)

    def _save(self) -> None:
        self.flush()
        asyncio.get_running_loop().run_in_executor(None, self._sync)

    def _sync(self) -> None:
        """`meshwit resume` finds an attached command only through this file, also after a power cut."""
        with contextlib.suppress(OSError):
            sync_paths([self._file, self._file.parent])

    def flush(self) -> None:
        """Write the file if a job has changed."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            with contextlib.suppress(OSError, ValueError), open_atomically(self._file) as file:
                file.write(msgspec.msgpack.encode([*self.earlier.values(), *self._list_current()][-KEPT_MAX:]))

    def cancel(self, job: str) -> bool:
        """Give up an interrupted job; False if there is none."""
        if (view := self.earlier.get(job)) is None or view.state != "interrupted":
            return False
        self.earlier[job] = msgspec.structs.replace(view, state="cancelled")
        self.save_soon()
        return True


def describe_remedy(view: JobView) -> str:
    """How the work of such a job is continued."""
    if view.kind == "each":
        return f"continue it on {view.submitter}: meshwit resume {view.id}"
    return "run its Python program again; a map with name=... then computes only what is missing"


def _conclude(view: JobView) -> JobView:
    view = msgspec.structs.replace(view, overdue="", has_timeline=False)
    if view.state not in ("running", "paused"):
        return view
    was_idle = view.kind != "each" and view.done >= view.total
    state, note = ("completed", "") if was_idle else ("interrupted", describe_remedy(view))
    return msgspec.structs.replace(view, state=state, note=note, has_tasks=False, waiting="")
