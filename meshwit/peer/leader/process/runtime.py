"""What code in a script process can use, and the in-process equivalent for simulations and `--here`."""

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple

from meshwit.blob import BlobSource
from meshwit.codec import Codec
from meshwit.lang import compiled_script as ir
from meshwit.outcome import Outcome
from meshwit.plugins.registry import Registry


class ScriptRuntime(NamedTuple):
    """The first argument of every function that a `ScriptHost` runs.

    Attributes:
        compile: takes the source and the file name. Raises ScriptError.
        objects: leaders and outcomes that the peer refers to by number.
    """

    registry: Registry
    codec: Codec
    compile: Callable[[str, str], ir.CompiledScript]
    objects: dict[int, Any]
    blobs: BlobSource | None = None


class ScriptHost:
    """Runs functions that work on a script's values: on a thread here, in a child process in `ScriptProcesses`."""

    def __init__(self, runtime: ScriptRuntime) -> None:
        self.runtime = runtime

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call `function(runtime, *arguments)`. All must be picklable, and the result must hold no script values."""
        return await asyncio.to_thread(function, self.runtime, *arguments)

    async def outcome[T](self, function: Callable[..., tuple[T, Outcome]], *arguments: Any) -> tuple[T, Outcome]:
        """The same for a function that also returns an outcome, which may come back as a `LargeOutcome`."""
        return await self.run(function, *arguments)
