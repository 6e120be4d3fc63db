"""Encode and decode job outcomes as peer messages, fetching the files they refer to."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.model.ids import PeerId
from meshwit.outcome import JobError, Outcome
from meshwit.peer.leader.process.runtime import ScriptHost, ScriptRuntime
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.remote_jobs import JobOutcome
from meshwit.peer.protocol.tasks import BlobRef

type Fetch = Callable[[Sequence[BlobRef], Sequence[PeerId]], Awaitable[str]]
"""Fetches blobs from the peers that have them; returns why that failed, or an empty string."""
LARGE_BYTES: Final = 256 * 1024
"""A larger outcome is decoded in a script process."""
_blobs: Final = msgspec.msgpack.Decoder(list[tuple[str, int]])


class FilesMissingError(Exception):
    """The files of an outcome cannot be fetched from the peer that sent it."""


class OutcomeReader:
    """Reads outcomes that other peers send."""

    def __init__(self, codec: Codec, fetch: Fetch, scripts: ScriptHost | None) -> None:
        self._scripts = scripts
        self._codec = codec
        self._fetch = fetch

    async def read(self, peer: PeerId, message: JobOutcome, buffers: Sequence[Buffer]) -> Outcome:
        """Read an outcome that has no `why`, once its files are here. Raises CodecError and FilesMissingError."""
        blobs = blobs_of(buffers)
        reason = await self._fetch(blobs, [peer]) if blobs else ""
        if reason:
            raise FilesMissingError(reason)
        if self._scripts is not None and len(message.header) >= LARGE_BYTES:
            try:
                return (await self._scripts.outcome(_read_large, message, buffers))[1]
            except ScriptProcessError as error:
                raise CodecError(str(error)) from None
        return read_outcome(message, buffers, self._codec)


def outcome_message(key: int, script: JobScript, outcome: Outcome, codec: Codec) -> tuple[JobOutcome, list[Any]]:
    """Write an outcome: the message, and its buffers, of which the last lists the blobs."""
    partial = {name: {str(number): value for number, value in items.items()} for name, items in outcome.partial.items()}
    values = [outcome.variables, outcome.returned, partial, outcome.trace]
    try:
        header, buffers, blobs = codec.encode_with_blobs(values)
    except (CodecError, OSError) as reason:
        return JobOutcome(key, why=f"the results cannot be sent: {reason}"), []
    error = outcome.error
    message = JobOutcome(
        key=key,
        state=outcome.state,
        header=header,
        failure=error.failure if error is not None else None,
        error_line=error.line if error is not None else 0,
        text=script.text,
        filename=script.filename,
        name=script.job,
        parameters=script.parameters,
        folder=script.folder,
    )
    return message, [*buffers, msgspec.msgpack.encode(blobs)]


def read_outcome(message: JobOutcome, buffers: Sequence[Buffer], codec: Codec) -> Outcome:
    """Read a message that has no `why`. Raises CodecError."""
    values = codec.decode(message.header, buffers[:-1])
    match values:
        case [dict() as variables, list() as returned, dict() as partial, list() as trace]:
            error = None
            if message.failure is not None:
                error = JobError(message.failure.message, message.error_line, message.failure, message.filename)
            return Outcome(
                message.state, variables, returned, [str(text) for text in trace], error, _parse_item_numbers(partial)
            )
    raise CodecError("the message is not an outcome")


def _read_large(runtime: ScriptRuntime, message: JobOutcome, buffers: Sequence[Buffer]) -> tuple[None, Outcome]:
    return None, read_outcome(message, buffers, runtime.codec)


def blobs_of(buffers: Sequence[Buffer]) -> list[BlobRef]:
    """Blobs that an outcome refers to; its sender has them. Raises CodecError."""
    try:
        return _blobs.decode(buffers[-1])
    except (IndexError, msgspec.DecodeError, UnicodeDecodeError) as reason:
        raise CodecError(f"the message is not an outcome: {reason}") from None


def _parse_item_numbers(partial: dict[str, Any]) -> dict[str, dict[int, Any]]:
    """Partial results by item number, parsed from the message's strings. Raises CodecError."""
    try:
        return {name: {int(number): value for number, value in items.items()} for name, items in partial.items()}
    except AttributeError, ValueError:
        raise CodecError("the message is not an outcome") from None
