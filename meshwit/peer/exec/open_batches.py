"""Batches that a pool has not finished: their items by position, and the calls that report results to the submitter."""

import array
import asyncio
import itertools
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from meshwit.codec import (
    INLINE_BYTES_MAX,
    Buffer,
    Codec,
    CodecError,
    LargeBytes,
    UnreadValue,
    select_unread,
)
from meshwit.peer.exec import pool_effects as do
from meshwit.peer.exec.batches import BatchResults, EncodedItems, OnResults, OnStarted, TaskBatch
from meshwit.peer.exec.messages import RunResults, TaskFailure


class OpenBatch:
    """A submitted batch with items that have not ended.

    Attributes:
        numbers: numbers of all items.
        positions: positions of the items that can be encoded.
        uncrossable: failures of the other items, by position.
        back: numbers of the items taken back so far.
    """

    __slots__ = (
        "_encoded",
        "_items",
        "_raw_items",
        "back",
        "batch",
        "codec",
        "numbers",
        "on_results",
        "on_started",
        "positions",
        "uncrossable",
    )

    def __init__(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted | None, codec: Codec) -> None:
        self.batch = batch
        self.on_results = on_results
        self.on_started = on_started
        self.codec = codec
        items = batch.items
        count = items.count if isinstance(items, EncodedItems) else len(items)
        self.numbers = range(count) if batch.numbers is None else batch.numbers
        if len(self.numbers) != count:
            raise ValueError(f"{count} items with {len(self.numbers)} numbers")
        self.back: list[int] = []
        self.positions: Sequence[int] = range(count)
        self.uncrossable: dict[int, TaskFailure] = {}
        self._encoded: tuple[bytes, list[memoryview]] | None = None  # of all items, until it is first used
        self._items: Sequence[Any] | None = None
        self._raw_items: list[msgspec.Raw] = []
        if isinstance(items, EncodedItems):
            return
        self._items = items
        try:
            self._encoded = codec.encode(list(items))
        except Exception:
            self.uncrossable = _find_unencodable(items, codec)
            self.positions = [position for position in self.positions if position not in self.uncrossable]

    def encoded(self, positions: Sequence[int]) -> tuple[LargeBytes, list[memoryview]]:
        """Return the items at those positions as one encoded list. Raises CodecError."""
        given = self.batch.items
        encoded, self._encoded = self._encoded, None
        if positions == self.positions:
            if isinstance(given, EncodedItems):
                return given.header, [memoryview(buffer) for buffer in given.buffers]
            if encoded is not None:
                return encoded
        if isinstance(given, EncodedItems) and given.is_untrusted:
            return self.codec.encode(select_unread(given.header, given.buffers, len(self.numbers), positions))
        if (unread := self._select_encoded(positions)) is not None:
            return self.codec.encode(unread)
        if self._items is None:
            self._items = self._decode()
        items = self._items
        return self.codec.encode([items[position] for position in positions])

    def positions_of(self, numbers: Iterable[int]) -> set[int]:
        """Positions of the items with these numbers; unknown numbers are ignored."""
        wanted, known = set(numbers), self.numbers
        if isinstance(known, range):
            return {known.index(number) for number in wanted if number in known}
        return {position for position, number in enumerate(known) if number in wanted}

    def final_result(self) -> BatchResults:
        """Return an empty result that finishes the batch."""
        return BatchResults(
            batch_id=self.batch.batch_id,
            numbers=(),
            failures={},
            outputs={},
            seconds=(),
            worker=-1,
            finished=True,
            _codec=self.codec,
            _encoded=None,
        )

    def _select_encoded(self, positions: Sequence[int]) -> UnreadValue | None:
        """Select items from a large batch without decoding, which would block the loop."""
        given = self.batch.items
        if not isinstance(given, EncodedItems) or given.buffers or len(given.header) <= INLINE_BYTES_MAX:
            return None
        self._raw_items = self._raw_items or _split_list(given.header)
        if len(self._raw_items) != given.count:
            return None
        return UnreadValue(msgspec.msgpack.encode([self._raw_items[position] for position in positions]))

    def _decode(self) -> Sequence[Any]:
        given = self.batch.items
        if not isinstance(given, EncodedItems):
            return given
        items = self.codec.decode(given.header, given.buffers)
        if type(items) is not list or len(items) != given.count:
            raise CodecError(f"the items are not a list of {given.count}")
        return items

    def arrived(
        self, positions: Sequence[int], worker: int, finished: bool, results: RunResults, buffers: list[Buffer]
    ) -> BatchResults:
        """Return the results of a worker process for some positions, by item number."""
        names = self.numbers
        numbers = (
            names[positions.start : positions.stop] if isinstance(positions, range) else [names[p] for p in positions]
        )
        failures, outputs = results.failures, results.outputs
        if failures:
            failures = {numbers[at - results.first]: failure for at, failure in failures.items()}
        if outputs:
            outputs = {numbers[at - results.first]: text for at, text in outputs.items()}
        seconds = array.array("f", results.seconds)
        encoded = results.values.parts(buffers)
        return BatchResults(
            batch_id=self.batch.batch_id,
            numbers=numbers,
            failures=failures,
            outputs=outputs,
            seconds=seconds,
            worker=worker,
            finished=finished,
            _codec=self.codec,
            _encoded=encoded,
            blobs=results.blobs,
            warnings={numbers[at - results.first]: each for at, each in results.warnings.items()},
            files=results.files,
        )

    def fail(
        self, positions: Sequence[int], failures: Iterable[TaskFailure], worker: int, finished: bool
    ) -> BatchResults:
        """Return the outcome of positions that failed without running to their end."""
        numbers = [self.numbers[position] for position in positions]
        by_number = dict(zip(numbers, failures, strict=True))
        return BatchResults(
            batch_id=self.batch.batch_id,
            numbers=numbers,
            failures=by_number,
            outputs={},
            seconds=[0.0] * len(numbers),
            worker=worker,
            finished=finished,
            _codec=self.codec,
            _encoded=None,
        )


class OpenBatches:
    """All open batches of a pool. Its methods are called on the pool's loop.

    Attributes:
        worked: by slot: tasks done so far, and the seconds that they took.
    """

    def __init__(self, size: int) -> None:
        self.worked: list[tuple[int, float]] = [(0, 0.0)] * size
        self._open: dict[int, OpenBatch] = {}
        self._returning: dict[int, asyncio.Future[None]] = {}

    def __contains__(self, batch_id: int) -> bool:
        return batch_id in self._open

    def add(self, batch: OpenBatch) -> None:
        """Keep a batch until it is finished."""
        self._open[batch.batch.batch_id] = batch

    def get(self, batch_id: int) -> OpenBatch | None:
        """The open batch of that id."""
        return self._open.get(batch_id)

    async def on_taken_back(self, batch: OpenBatch, recall: Callable[[], None]) -> list[int]:
        """Call `recall`, wait until it is answered, and return the numbers of the items that came back.

        Raises RuntimeError if the batch is being taken back already.
        """
        batch_id = batch.batch.batch_id
        if batch_id in self._returning:
            raise RuntimeError(f"batch {batch_id} is already being taken back")
        answered = self._returning[batch_id] = asyncio.get_running_loop().create_future()
        recall()
        try:
            await answered
        finally:
            self._returning.pop(batch_id, None)
        back, batch.back = batch.back, []
        return back

    def drop_step(self, step_id: int) -> None:
        """Forget the batches of a step, reporting nothing."""
        for batch_id in [key for key, batch in self._open.items() if batch.batch.step_id == step_id]:
            del self._open[batch_id]
            self._answer(batch_id)

    def close(self) -> None:
        """Answer all that still wait for items to come back."""
        for batch_id in list(self._returning):
            self._answer(batch_id)

    def perform(self, effect: do.BatchEffect, arrived: tuple[RunResults, list[Buffer]] | None) -> None:
        """Report what the core decided about a batch; `arrived` holds the values that `DeliverResults` is about."""
        batch = self._open.get(effect.batch_id)
        match effect:
            case do.DeliverResults(_, positions, slot, finished):
                if batch is not None and arrived is not None:
                    results = batch.arrived(positions, slot, finished, *arrived)
                    done, busy_s = self.worked[slot]
                    self.worked[slot] = (done + len(results.seconds), busy_s + sum(results.seconds))
                    self.report(batch, results)
            case do.DeliverFailure(_, positions, failure, slot, finished):
                if batch is not None:
                    failures = itertools.repeat(failure, len(positions))
                    self.report(batch, batch.fail(positions, failures, slot, finished))
            case do.BatchStarted(batch_id):
                if batch is not None and batch.on_started is not None:
                    _call(batch.on_started, batch_id)
            case do.BatchFinished():
                if batch is not None:
                    self.report(batch, batch.final_result())
            case do.TakenBack(batch_id, positions, settled, finished):
                if batch is not None:
                    batch.back += [batch.numbers[position] for position in positions]
                    if finished:
                        del self._open[batch_id]
                if settled:
                    self._answer(batch_id)

    def report(self, batch: OpenBatch, results: BatchResults) -> None:
        """Hand results to the submitter; a finished batch is closed before."""
        if results.finished:
            self._open.pop(results.batch_id, None)
            self._answer(results.batch_id)
        _call(batch.on_results, results)

    def _answer(self, batch_id: int) -> None:
        answered = self._returning.get(batch_id)
        if answered is not None and not answered.done():
            answered.set_result(None)


def _call(callback: Callable[[Any], None], argument: object) -> None:
    try:
        callback(argument)
    except Exception as error:
        context = {"message": f"a pool's {callback!r} raised", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)


def _find_unencodable(items: Sequence[Any], codec: Codec) -> dict[int, TaskFailure]:
    failures: dict[int, TaskFailure] = {}
    for position, item in enumerate(items):
        try:
            codec.encode(item)
        except Exception as error:
            failures[position] = TaskFailure("unencodable", type(error).__qualname__, str(error))
    return failures


def _split_list(data: LargeBytes) -> list[msgspec.Raw]:
    """The items of an encoded list, without decoding them; empty if it is not a list."""
    try:
        return msgspec.msgpack.decode(data, type=list[msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        return []
