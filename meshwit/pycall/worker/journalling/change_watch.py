"""Translates the audit events of calls on the caller's device into requests to their `CallJournal`.

Until a call is about to change a file, there is no audit hook, and nothing else is loaded; see `first_change`.
"""

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final

from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.lazy import lazy_module
from meshwit.pycall.worker.audit_events import PROGRAM_EVENTS, WRITE_FLAGS
from meshwit.pycall.worker.journalling import native_writers
from meshwit.pycall.worker.journalling.first_change import announce_changes
from meshwit.pycall.worker.journalling.journalled_job import JournalledJob
from meshwit.pycall.worker.redirection.databases import DATABASE

if TYPE_CHECKING:
    from meshwit.pycall.worker.journalling import call_journal
else:
    call_journal = lazy_module("meshwit.pycall.worker.journalling.call_journal")

_CHANGING_EVENTS: Final = frozenset(
    {
        *(
            f"os.{name}"
            for name in ["chmod", "link", "mkdir", "remove", "rename", "rmdir", "symlink", "truncate", "utime"]
        ),
        *("open", "_winapi.CopyFile2", "tempfile.mkstemp", "tempfile.mkdtemp", DATABASE, native_writers.NATIVE_WRITE),
        *PROGRAM_EVENTS,
        "mmap.__new__",
    }
)
_PROBING_MODULES: Final = frozenset({"importlib._bootstrap", "platform", "ctypes.util", "uuid"})
"""The programs that these start, or a module while it is imported, only ask about the system."""


class ChangeWatch:
    """Watches this worker process.

    Args:
        own: the folders that the process itself writes to.
        unobserved: hides the file accesses of a block from other watches.

    Attributes:
        has_hook: it gets all audit events.
    """

    current: ClassVar[ChangeWatch | None] = None

    def __init__(self, own: Sequence[Path], unobserved: Callable[[], AbstractContextManager[None]]) -> None:
        ChangeWatch.current = self
        self._own, self._unobserved = own, unobserved
        self._job: JournalledJob | None = None
        self._journal: call_journal.CallJournal | None = None
        self._busy: set[int] = set()
        self._lock = threading.RLock()
        self.has_hook = False
        native_writers.install()
        announce_changes(_CHANGING_EVENTS, self._add_hook)
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset_lock)

    def _add_hook(self, arguments: tuple[Any, ...]) -> None:
        if self.has_hook or self._job is None or (arguments and self._is_own(arguments[0])):
            return
        note = self._note

        def audit(event: str, arguments: tuple[Any, ...]) -> None:  # Python calls a function faster than a method
            if event in _CHANGING_EVENTS:
                note(event, arguments)

        with self._lock:
            if not self.has_hook:
                sys.addaudithook(audit)
                self.has_hook = True

    def _is_own(self, path: object) -> bool:
        text = os.fsdecode(path) if isinstance(path, str | os.PathLike) else ""
        return BYTECODE_FOLDER in text or any(text.startswith(os.path.join(folder, "")) for folder in self._own)

    def watched(self, function: Callable[[Any], Any], job: JournalledJob) -> Callable[[Any], Any]:
        """Wrap a task to record its changes for a job, also if it raises."""

        def call(item: Any) -> Any:
            if self._journal is not None:
                self._tell(job, call_journal.CallJournal.begin_task)
            self._job = job
            try:
                return function(item)
            finally:
                self._job = None
                if self._journal is not None:
                    self._tell(job, call_journal.CallJournal.end_task)

        return call

    def end_call(self) -> None:
        """Record the changes so far, for a task whose caller gets a result and may then change the same files."""
        if self._job is not None and self._journal is not None:
            self._tell(self._job, call_journal.CallJournal.end_task)
            self._tell(self._job, call_journal.CallJournal.begin_task)

    def _note(self, event: str, arguments: tuple[Any, ...]) -> None:
        if (job := self._job) is None or (event == "open" and not arguments[2] & WRITE_FLAGS):
            return
        if threading.get_ident() in self._busy or (type(arguments[0]) is str and BYTECODE_FOLDER in arguments[0]):
            return
        if not (event in PROGRAM_EVENTS and _is_probing()):
            self._tell(job, lambda journal: journal.note_event(event, arguments))

    def _tell(self, job: JournalledJob, action: Callable[[call_journal.CallJournal], None]) -> None:
        with self._hidden():
            # The import precedes the lock, which a thread that is importing the same module may be waiting for.
            create = call_journal.CallJournal
            with self._lock:
                if self._journal is None or self._journal.job != job:
                    self._journal = create(job, self._own, self._journal)
                action(self._journal)

    @contextlib.contextmanager
    def _hidden(self) -> Iterator[None]:
        self._busy.add(thread := threading.get_ident())
        try:
            with self._unobserved():
                yield
        except Exception as error:  # whatever it is, the call must go on
            if IS_DEBUGGING:
                log_debug("a change is not recorded for undo: %r", error)
            if self._journal is not None:
                self._journal.note_failure()
        finally:
            self._busy.discard(thread)

    def _reset_lock(self) -> None:
        self._lock, self._journal = threading.RLock(), None


def _is_probing() -> bool:
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
        if frame.f_globals.get("__name__") in _PROBING_MODULES:
            return True
    return False
