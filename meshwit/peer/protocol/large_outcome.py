"""Outcomes whose values stay in a script process."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, cast

from meshwit.codec import Codec
from meshwit.outcome import Outcome


class ScriptProcessError(Exception):
    """A script process could not start, or ended before it answered."""


class LargeOutcome(Outcome, frozen=True, kw_only=True):
    """Has only the state and the error. The process keeps the rest while this object lives; see `convert_outcome`."""

    convert: Callable[[Callable[[Outcome, Codec], Any]], Awaitable[Any]]


async def convert_outcome[T](outcome: Outcome, codec: Codec, function: Callable[[Outcome, Codec], T]) -> T:
    """Call a picklable function with the whole outcome, where its values are. Raises ScriptProcessError."""
    if isinstance(outcome, LargeOutcome):
        return cast(T, await outcome.convert(function))
    return await asyncio.to_thread(function, outcome, codec)
