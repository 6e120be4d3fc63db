"""Runs several calls of a `meshwit.Pool` as one task."""

from collections.abc import Callable
from typing import Any


def bind_chunks(function: Callable[..., Any]) -> Callable[[list[tuple[Any, ...]]], list[Any]]:
    """Return a function that takes the arguments of several calls."""

    def run_chunk(calls: list[tuple[Any, ...]]) -> list[Any]:
        return [function(*arguments) for arguments in calls]

    return run_chunk
