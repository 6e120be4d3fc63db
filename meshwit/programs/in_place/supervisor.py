"""Answers the worker processes that run a job's programs in place. Until one asks, it only listens."""

import contextlib
import hmac
import os
import socket
import threading
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.lazy import lazy_module
from meshwit.programs.in_place import channel
from meshwit.programs.in_place.channel import Begin, Decision, End, TurnAnswer
from meshwit.programs.in_place.record_list import RecordList
from meshwit.programs.run_preparation import CallerFolder, PreparedRun
from meshwit.workspace.entries import PathEntry
from meshwit.workspace.paths import display_path

if TYPE_CHECKING:
    from meshwit.programs.in_place import shared_folder
else:
    shared_folder = lazy_module("meshwit.programs.in_place.shared_folder")

STOPPING_S: Final = 15.0
"""How long a job that ends waits for its runs to be stopped and recorded."""
_OPENING: Final[Any] = Decision | Begin


class _Command(msgspec.Struct):
    command: bytes


def read_command(run: PreparedRun) -> bytes:
    """Return the command of a request, by which its worker names it. It may differ from what the user has typed."""
    return msgspec.msgpack.decode(run.packed[0], type=_Command).command


class RunSupervisor:
    """Serves the runs of one job, of one Grid step, or of one call, from `listen` to `close`.

    Attributes:
        folder: None until a run works in place.
        find_run: returns the open run that has this command. It raises OSError if that must not start.
        record_list: like `ignore`, for the files that another process writes.
        on_first_run: is called from another thread before a run first works in place.
    """

    def __init__(self, caller: CallerFolder) -> None:
        self.folder: shared_folder.SharedFolder | None = None
        self.find_run: Callable[[bytes], PreparedRun]
        self.on_first_run: Callable[[], object] = lambda: None
        self.record_list: RecordList | None = None
        self._caller = caller
        self._lock = threading.Lock()
        self._listener: socket.socket | None = None
        self._decision, self._is_refusing = Decision(), False
        self._records: deque[Path] = deque()
        self._unfinished: dict[bytes, list[tuple[bytes, PathEntry]]] = {}

    def listen(self, *, sends_secret: bool = False, is_only_run: bool = False) -> None:
        """Offer supervision in further requests. If that fails, their runs in place work one at a time.

        Args:
            sends_secret: workers learn the secret from the requests, since the job has no `HOME_VARIABLE`.
            is_only_run: see `RunRequest`.
        """
        self._caller.supervisor_secret = self._caller.secret if sends_secret else ""
        self._caller.is_only_run = is_only_run
        with contextlib.suppress(OSError):
            self._listener = socket.create_server((channel.LOOPBACK, 0), backlog=socket.SOMAXCONN)
            self._caller.supervisor_port = self._listener.getsockname()[1]
            threading.Thread(target=self._accept, args=(self._listener,), name="meshwit turns", daemon=True).start()

    def expect(self, run: PreparedRun) -> None:
        """Set `find_run` for the next attempt of an only run."""
        self.find_run = lambda _: run

    def ignore(self, files: Iterable[Path]) -> None:
        """Note files that the job is about to write for itself, such as its log."""
        if self._listener is not None:
            self._records.extend(files)

    def explain_delay(self) -> str:
        """Return why runs in place do not work side by side, and what to change; empty if they do."""
        if self.folder is None or self._caller.is_only_run:
            return ""
        if cause := self.folder.turns.why_serial:
            advice = "name scratch files after the input, as in {.}.tmp"
            return f"runs work in place, one at a time, because {cause}; for more at once, {advice}"
        if path := self.folder.turns.shared_output:
            cause = f"they write {display_path(os.fsencode(path))}"
            return f"runs in place take turns, because {cause}; for more at once, give each run its own file"
        return ""

    def take_unfinished(self, run: PreparedRun | None = None) -> list[tuple[bytes, PathEntry]]:
        """Return what was created by this run, or by any, if it did not finish."""
        commands = [command for command in list(self._unfinished) if run is None or command == read_command(run)]
        return [created for one in commands for created in self._unfinished.pop(one, ())]

    def refuse_runs(self) -> None:
        """Let no further run start in place. A worker that found no listener would start its run unsupervised."""
        with self._lock:
            self._is_refusing = True
        if self.folder is not None:
            self.folder.refuse_runs()

    def close(self) -> None:
        """After the job's programs were stopped: record what they have left."""
        self.refuse_runs()
        if self.folder is not None:
            self.folder.close(STOPPING_S)
        listener, self._listener = self._listener, None
        if listener is not None:
            with contextlib.suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)  # on Linux, closing alone does not end `accept`
            listener.close()

    def _take_records(self) -> list[Path]:
        own = [self._records.popleft() for _ in range(len(self._records))]
        return own + (self.record_list.take() if self.record_list else [])

    def _accept(self, listener: socket.socket) -> None:
        while self._listener is listener:
            with contextlib.suppress(OSError):
                connection, _ = listener.accept()
                threading.Thread(target=self._serve, args=(connection,), name="meshwit turn", daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(channel.GREETING_S)
            secret = self._caller.secret.encode()
            if not hmac.compare_digest(channel.read_exactly(connection, len(secret)), secret):
                return
            connection.settimeout(None)
            connection.sendall(channel.GREETING)
            if isinstance(asked := channel.receive(connection, _OPENING), Begin):
                self._supervise(connection, asked)
                return
            with self._lock:
                self._decision = asked if self._decision.why is None else self._decision
            channel.send(connection, self._decision)

    def _supervise(self, connection: socket.socket, asked: Begin) -> None:
        with self._lock:
            if self._is_refusing:
                return
            if self.folder is None:
                self.on_first_run()
                self.folder = shared_folder.SharedFolder(self._caller, self._take_records)
        try:
            run = self.folder.begin(asked, self.find_run(asked.command))
        except OSError as reason:
            channel.send(connection, TurnAnswer(os.fsencode(str(reason))))
            return
        ended = End(has_succeeded=False, is_finished=False)
        try:
            channel.send(connection, TurnAnswer())
            ended = channel.receive(connection, End)
        finally:
            self.folder.end(run, ended, lambda left: self._unfinished.setdefault(asked.command, []).extend(left))
        channel.send(connection, TurnAnswer(run.claim.error.encode(errors="backslashreplace")))
