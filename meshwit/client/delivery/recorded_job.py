"""A job's recorded results, as any device of its owner reads them."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.client.connection.control_client import ControlClient, NoAnswerError, OtherVersionError
from meshwit.client.jobs.job_placement import LazyCodec
from meshwit.files.blob_store import BlobStore, file_hash, user_folder
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import UNFINISHED
from meshwit.peer.delivery.messages import (
    DeliveryReceipt,
    DeliveryView,
    PagedRecord,
    RecordCursor,
    RecordPage,
    RecordQuery,
    delivery_folder,
)
from meshwit.peer.delivery.missing_folders import describe_missing_folder
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.records import DecisionRecord, LogRecord, ResultsRecord, decode_body, decode_parts
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock
from meshwit.workspace.commits.sync_groups import sync_all_groups
from meshwit.workspace.entries import StoredContent

POLL_S: Final = 0.1, 1.0
"""The pause after new records, and the longest."""
UNAVAILABLE_S: Final = 30.0
"""Errors are retried for this long, which covers a takeover and a peer that has just started."""
_FETCHED_FILE: Final = "fetched"


class RecordedItem(NamedTuple):
    """The result of an item of the Grid step at `path`. With an `error`, it was given up."""

    path: tuple[int, ...]
    number: int
    value: Any
    error: str
    epoch: int


class RedoneItem(NamedTuple):
    """A user has asked the leader of `epoch` to compute an item again. Its new result follows."""

    path: tuple[int, ...]
    number: int
    epoch: int


class RecordedJob:
    """A job with `DeliveryTerms`. All methods raise PeerError.

    Attributes:
        terms, is_home, delivered_epoch: see `DeliveryView`.
        state_folder: for the state of its delivery on this device.
        state, error: how it has ended, once all records are read.
    """

    def __init__(self, peer: ControlClient, job: str) -> None:
        self.peer, self.id = peer, job
        self.store = BlobStore(user_folder())
        self.state_folder = delivery_folder(peer.folder, job)
        self.state: JobState | None = None
        self.error = ""
        self._cursor = RecordCursor()
        self._term: Term | None = None
        self._checked: set[str] = set()
        self._describe()

    def _describe(self) -> None:
        view = self.peer.call(f"jobs/{self.id}/delivery", DeliveryView)
        self.terms, self.is_home, self.delivered_epoch = view.terms, view.is_home, view.delivered_epoch

    def find_title(self) -> str:
        """Return the job's title, or else its name."""
        return next((view.label for view in self.peer.jobs_like(self.id)), "")

    def find_start(self) -> float:
        """Return when the job began, in seconds since 1970. Until a scheduled job has begun, that is its submission."""
        return next((view.started for view in self.peer.jobs_like(self.id)), time.time())

    @property
    def has_had_other_leaders(self) -> bool:
        """Whether the records that were read last are of a later term than the first."""
        return self._cursor.epoch > 1

    def is_undelivered(self) -> bool:
        """False if all results of a job of this device have arrived at their destination."""
        views = self.peer.jobs_like(self.id)
        if not (self.delivered_epoch and views) or (self.state_folder / _FETCHED_FILE).exists():
            return True
        return any(view.undelivered or view.state in UNFINISHED for view in views)

    def fetch(self, content: StoredContent) -> None:
        """Make sure that this device has a blob. A power cut can leave one with the right size but null bytes."""
        if (file := self.store.find(content.hash, content.size)) and content.hash not in self._checked:
            with file.open("rb") as stored:
                is_intact = file_hash(stored) == content.hash
            if not is_intact:
                os.truncate(file, 0)  # deleting it would only bring back its second name
                file = None
        if file is None:
            self.peer.fetch(content.hash, content.size)
        self._checked.add(content.hash)

    def read_details[T](self, form: type[T]) -> T:
        """What the submitter has stored with `store_details`."""
        try:
            return msgspec.msgpack.decode(bytes(self.store.view((self.terms.details or ("",))[0])), type=form)
        except (OSError, ValueError, msgspec.MsgspecError) as reason:
            raise PeerError(f"the description of the job's results cannot be read: {reason}") from None

    def read_records(self, *, changes: bool, on_wait: Callable[[], object]) -> Iterator[tuple[int, LogRecord]]:
        """All records with their epochs, until the job has ended. After a change of leader, earlier ones come again."""
        self.rewind()
        pause_s = POLL_S[0]
        while self.state is None:
            pause_s = min(1.2 * pause_s, POLL_S[1])
            for record in self._read_new_records(changes=changes, on_wait=on_wait):
                pause_s = POLL_S[0]
                yield record
            if self.state is None:
                on_wait()
                time.sleep(pause_s)

    def rewind(self) -> None:
        """Make the next read start at the first record."""
        self._cursor, self.state = RecordCursor(), None

    def read_items(self, on_wait: Callable[[], object] = lambda: None) -> Iterator[RecordedItem | RedoneItem]:
        """As `read_records`, for the items of Grid steps. An item can come several times; the last time counts."""
        return self._decode_items(self.read_records(changes=False, on_wait=on_wait))

    def read_new_items(self) -> Iterator[RecordedItem | RedoneItem]:
        """As `read_items`, but only those since the last read, without waiting for more."""
        return self._decode_items(self._read_new_records(changes=False, on_wait=lambda: None))

    def _read_new_records(self, *, changes: bool, on_wait: Callable[[], object]) -> Iterator[tuple[int, LogRecord]]:
        while True:
            page = self._read_page(RecordQuery(self.id, self._cursor, changes, only_own=self.terms.is_private), on_wait)
            records = page.records
            if page.stored is not None:
                records = msgspec.msgpack.decode(self.store.view(page.stored[0]), type=list[PagedRecord])
            for record in records:
                yield record.epoch, LogRecord(decode_body(record.body), record.buffers)
            self._cursor, self.state, self.error = page.cursor, page.state, page.error
            self._term = page.term
            if page.state or not page.has_more:
                return

    def _decode_items(self, records: Iterator[tuple[int, LogRecord]]) -> Iterator[RecordedItem | RedoneItem]:
        codec = LazyCodec()
        for epoch, record in records:
            if isinstance(body := record.body, DecisionRecord) and body.again:
                yield from (RedoneItem(body.path, number, epoch) for number in body.items.numbers)
            elif isinstance(body, ResultsRecord):
                for numbers, values, error in decode_parts(record, codec):
                    for number, value in zip(numbers, values, strict=True):
                        yield RecordedItem(body.path, number, value, error, epoch)

    def _read_page(self, query: RecordQuery, on_wait: Callable[[], object]) -> RecordPage:
        deadline = time.monotonic() + UNAVAILABLE_S
        while True:
            try:
                body = msgspec.to_builtins(query)
                return self.peer.retry_on_restart(partial(self.peer.call, "records", RecordPage, body))
            except PeerError as error:
                is_final = isinstance(error, NoAnswerError | OtherVersionError)
                if is_final or (time.monotonic() > deadline and not self._is_scheduled()):
                    raise
            on_wait()
            time.sleep(POLL_S[1])

    def _is_scheduled(self) -> bool:
        return any(view.state == "scheduled" for view in self.peer.jobs_like(self.id))

    @contextlib.contextmanager
    def lock_delivery(self) -> Iterator[None]:
        """Wait until no other process writes to the destination. Confirms delivery if the block has read to the end."""
        while (lock := FileLock.take(self.state_folder / LOCK_FILE)) is None:
            time.sleep(POLL_S[0])
        try:
            self._describe()
            if (missing := describe_missing_folder(self.terms)) and self.is_undelivered():
                raise PeerError(missing, f"to write its files elsewhere: meshwit result {self.id} --out FOLDER")
            yield
            self.confirm()
            (self.state_folder / _FETCHED_FILE).unlink(missing_ok=True)
        finally:
            lock.release()

    def confirm_elsewhere(self) -> None:
        """End the automatic delivery of a job whose results the user has fetched. A command can still deliver them."""
        for _ in self.read_records(changes=True, on_wait=lambda: None):
            pass
        with contextlib.suppress(OSError):  # the job then keeps waiting
            (self.state_folder / _FETCHED_FILE).touch()
            self.confirm()

    def confirm(self, problem: str = "", *, is_for_values: bool = False) -> None:
        """Report that all results which were read have arrived, if the job has ended; or else a problem."""
        if self.state is not None or problem:
            sync_all_groups()  # the receipt lets other devices delete their copies
            problem = problem.encode(errors="replace").decode()[:400]
            receipt = DeliveryReceipt(self._cursor.epoch, problem, is_for_values, self._term)
            self.peer.call(f"jobs/{self.id}/delivered", object, msgspec.to_builtins(receipt))
