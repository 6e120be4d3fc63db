"""The parameter values of an earlier job, for running it again.

The values stay on the peer, with their types. A browser gets only text to show, and names the values that it keeps.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from meshwit.blob import size_text
from meshwit.codec import Buffer, Codec, CodecError
from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.parameter_binding import ParameterError, named_job
from meshwit.lang.parameter_parsing import NUMBERS, parse_parameter
from meshwit.lang.types import ScriptType
from meshwit.lang.value_files import find_blobs
from meshwit.lang.value_text import short_text
from meshwit.model.display_text import count_text
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_views import EarlierValue
from meshwit.peer.engine import JobEngine
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.plugins.file_access.parameter_files import UploadedFiles

EDITABLE_CHARS_MAX: Final = 20_000
"""A longer value is only summarized, since the request that starts a job could not hold it."""
SUMMARY_CHARS_MAX: Final = 200
_SHOWN_EXACTLY: Final = NUMBERS | {"Bool", "String"}


class EarlierArguments:
    """Reads the arguments of jobs from their stored specifications.

    Attributes:
        ask_others: fetches the specification of a job that is not stored here. Raises PeerError.
    """

    def __init__(self, engine: JobEngine) -> None:
        self._engine = engine
        self.ask_others: Callable[[str], Awaitable[tuple[JobSpec, Sequence[Buffer]]]] | None = None

    async def read(self, job: str) -> dict[str, Any]:
        """The values that are still available, with their files, by name."""
        engine = self._engine
        if (found := await self._find(job)) is None:
            return {}
        spec, buffers = found
        try:
            parameters = await asyncio.to_thread(self._list_parameters, spec.text, spec.filename, spec.name)
            arguments = await asyncio.to_thread(engine.codec.decode, spec.arguments.header, buffers)
            values = dict(zip((each.name for each in parameters), arguments, strict=True))
            blobs = await asyncio.to_thread(
                lambda: {name: list(engine.codec.encode_with_blobs(value).blobs) for name, value in values.items()}
            )
        except PeerError, CodecError, ValueError, TypeError:  # other controllers are installed here
            return {}
        return {name: value for name, value in values.items() if await self._obtain(blobs[name])}

    async def describe(self, job: str, script: JobScript) -> list[EarlierValue]:
        """Describe each parameter that may not have had its default. Raises PeerError."""
        parameters = await asyncio.to_thread(self._list_parameters, script.text, script.filename, script.job)
        values = await self.read(job) if parameters else {}
        described = await asyncio.to_thread(lambda: [self._describe(each, values, script) for each in parameters])
        return [each for each in described if each is not None]

    def _describe(self, parameter: JobParameter, values: Mapping[str, Any], script: JobScript) -> EarlierValue | None:
        name, kind, codec = parameter.name, self._engine.registry.offer.types[parameter.type], self._engine.codec
        if name not in values:  # anyone who may see a job gets the display text of short values from its leader
            text = script.parameters.get(name) if kind.name in _SHOWN_EXACTLY else None
            return EarlierValue(name, is_kept=False, text=text)
        value = values[name]
        if parameter.optional and _is_same(value, parameter.default, codec):
            return None
        return EarlierValue(name, is_kept=True, text=_find_text(value, kind, codec), summary=_summarize(value))

    def _list_parameters(self, text: str, filename: str, job: str) -> Sequence[JobParameter]:
        try:
            return named_job(compile_script(text, self._engine.registry.offer, filename), job).parameters
        except ScriptError, ParameterError:
            raise PeerError("the script of that job cannot be compiled on this device") from None

    async def _find(self, job: str) -> tuple[JobSpec, Sequence[Buffer]] | None:
        if (replicated := self._engine.replicated) is not None:
            with contextlib.suppress(LookupError, StoreError):
                return await replicated.replication.stored_jobs.specification(job)
        if self.ask_others is not None:
            with contextlib.suppress(PeerError):
                return await self.ask_others(job)
        return None

    async def _obtain(self, blobs: list[BlobRef]) -> bool:
        """Fetch what is missing here; returns whether all files are here."""
        return not (blobs and await self._engine.services.blobs.fetch(blobs, self._engine.linked_peers()))


def _summarize(value: Any) -> str:
    """Files are only counted, since their names are paths of this device."""
    if blobs := [place.blob for place in find_blobs(value)]:
        return f"{count_text(len(blobs), 'file')}, {size_text(sum(blob.size for blob in blobs))}"
    return short_text(value, SUMMARY_CHARS_MAX)


def _find_text(value: Any, kind: ScriptType, codec: Codec) -> str | None:
    """The text that a user would type for exactly this value; None if it has none."""
    text = short_text(value, EDITABLE_CHARS_MAX)
    with contextlib.suppress(ValueError):
        typed = parse_parameter([[text]], kind, UploadedFiles(None))
        # A text field of a browser changes carriage returns.
        if typed is not None and "\r" not in text and _is_same(kind.literal(typed), value, codec):
            return text
    return None


def _is_same(left: Any, right: Any, codec: Codec) -> bool:
    """Stricter than equality, which holds for 1 and 1.0, or for one moment in two time zones."""
    try:
        one, other = codec.encode_with_blobs(left), codec.encode_with_blobs(right)
    except CodecError:
        return False
    return one.header == other.header and list(map(bytes, one.buffers)) == list(map(bytes, other.buffers))
