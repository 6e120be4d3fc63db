"""Messages between a pool and its worker processes, and their encoding.

Pool to worker process: `PrepareTask` for a step, `RunItems`, `RecallItems` for items that have not started, `Flush`
for finished results, `Release` for a step, `ClaimDecided`, `Stop`. Worker process to pool: `WorkerReady`, `RunResults`,
`Recalled`, `ClaimMade`. Both ways: `SegmentsFreed`.

Values are sent as `Encoded`. A worker process does not know item numbers; it counts positions within the run.
"""

from collections.abc import Callable, Iterator
from typing import Final, Literal

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim
from meshwit.codec import Buffer, LargeBytes, copy_if_small
from meshwit.lazy import lazy_object
from meshwit.model.activity_warnings import ActivityWarning


class SegmentRef(msgspec.Struct, frozen=True, array_like=True):
    """Bytes ``offset`` to ``offset + size`` of the segment file ``name``."""

    name: str
    offset: int
    size: int


type Place = int | SegmentRef
"""Place of a buffer: in this frame behind the message (given by its size in bytes), or in a segment."""
type Later = Callable[[Iterator[None]], None]
"""Schedules a large copy to run in chunks."""


class Encoded(msgspec.Struct, frozen=True, array_like=True):
    """A value encoded by `meshwit.codec`: its header and buffer locations, in order. The pool never copies a large
    header: it reads it in place, and sends it as the last buffer with this header empty."""

    header: memoryview
    places: list[Place] = []

    def parts(self, found: list[Buffer]) -> tuple[LargeBytes, list[Buffer]]:
        """Header and buffers, given the bytes at all places."""
        return (copy_if_small(self.header), found) if self.header or not found else (memoryview(found[-1]), found[:-1])


type FailureKind = Literal["raised", "unencodable", "unloadable", "killed", "timeout", "memory", "unstartable"]


class TaskFailure(msgspec.Struct, frozen=True, array_like=True):
    """The reason why an item has no value.

    Attributes:
        kind: ``raised`` by the activity; item or value ``unencodable``; step ``unloadable``; ``killed``: the worker
            process died of it, as often as its step allows; beyond its ``timeout`` or ``memory`` limit; ``unstartable``
            worker processes.
        type: qualified name of the exception; empty without one.
        message: a human-readable message.
        traceback: last lines, frames of the activity only; may be empty.
        pickled: see `PickledError`.
        span, called_in: the place in a job of the script that the task ran, see `lang.control.Failure`.
        is_about_null: see `NullValueError`.
        modules: see `PackageWatch.culprits`.
        awaits_environment: the device builds another environment, in which the item is to be repeated.
        discard: set if the cause is not the task's own.
        has_connected: the attempt had connected to another program, so it must not be repeated unasked.
    """

    kind: FailureKind
    type: str
    message: str
    traceback: str = ""
    pickled: bytes = b""
    span: tuple[int, int] = (0, 0)
    called_in: tuple[int, ...] = ()
    modules: tuple[str, ...] = ()
    awaits_environment: bool = False
    discard: Discard | None = None
    has_connected: bool = False
    is_about_null: bool = False


class UnfitWorkerError(Exception):
    """Raised by a loader if this process cannot work for its peer; no step or item is at fault."""


class PrepareTask(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The setup of a step; loaded on arrival, and kept until `Release`. See `worker_numbers` for ``number``."""

    step: int
    setup: Encoded
    number: int = 1


class RunItems(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Run ``count`` items (a list) with the setup of ``step``. A pool never uses a ``serial`` twice.

    With ``loads_only``, the run counts as recalled from the start, so the process only loads what its first call needs.
    """

    serial: int
    step: int
    count: int
    items: Encoded
    loads_only: bool = False


class RecallItems(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Return the items of a run that have not started; answered by `Recalled`, even while a task runs."""

    serial: int


class Flush(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Send the results held back so far, even while a task runs."""


class Release(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Forget the setup of a step."""

    step: int


class Stop(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """End after the runs received so far."""


class SegmentsFreed(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The sender no longer uses these segments of the receiver."""

    names: list[str]


class ClaimDecided(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The answer to `ClaimMade`."""

    answer: ClaimAnswer


class WorkerReady(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The worker process has started."""

    pid: int
    versions: dict[str, str]


class RunResults(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Outcomes of positions ``first`` to ``first + count - 1`` of a run.

    Attributes:
        values: a list, with None for failed positions.
        seconds: run time of each position, float32.
        failures, warnings: by position in the run.
        outputs: printed text by position in the run, for positions that printed any.
        finished: no more results follow for this run; later positions were recalled.
        blobs: hash and size of the blobs that the values refer to.
        files: the batch of `files.access_log` entries of these tasks; empty if they used no files.
    """

    serial: int
    first: int
    count: int
    values: Encoded
    seconds: bytes
    failures: dict[int, TaskFailure] = {}
    outputs: dict[int, str] = {}
    finished: bool = False
    blobs: list[tuple[str, int]] = []
    warnings: dict[int, list[ActivityWarning]] = {}
    files: bytes = b""


class Recalled(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Positions from ``first`` on have not started and never will; equal to the size of the run if all have."""

    serial: int
    first: int


class BlobChunk(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """A part of a blob from a sandbox, which cannot write to the device's store."""

    data: bytes
    is_last: bool


class ClaimMade(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """The running task is about to connect, and waits for `ClaimDecided`."""

    claim: ConnectionClaim


type ToWorker = PrepareTask | RunItems | RecallItems | Flush | Release | Stop | SegmentsFreed | ClaimDecided
type FromWorker = WorkerReady | RunResults | Recalled | SegmentsFreed | BlobChunk | ClaimMade

_encoder: Final = msgspec.msgpack.Encoder()
_to_worker: Final[msgspec.msgpack.Decoder[ToWorker]] = lazy_object(lambda: msgspec.msgpack.Decoder(ToWorker))
_from_worker: Final[msgspec.msgpack.Decoder[FromWorker]] = lazy_object(lambda: msgspec.msgpack.Decoder(FromWorker))


def write_message(message: ToWorker | FromWorker) -> bytes:
    """Encode a message."""
    return _encoder.encode(message)


def read_to_worker(data: bytes | memoryview) -> ToWorker:
    """Decode a message to a worker process. Raises `msgspec.MsgspecError`."""
    return _to_worker.decode(data)


def read_from_worker(data: bytes | memoryview) -> FromWorker:
    """Decode a message from a worker process. Raises `msgspec.MsgspecError`."""
    return _from_worker.decode(data)
