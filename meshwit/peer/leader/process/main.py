"""Main module of a script process: answers the peer's requests in order. Adapter.

A request is a pickled function with its arguments; the reply is its result or exception. Only the peer can write to
the pipe. Data from other peers appears in requests as checked messages and encoded values, never as pickles.
"""

import contextlib
import gc
import os
import pickle
import signal
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any, Final

import meshwit
from meshwit.files.blob_store import BlobStore
from meshwit.lang.check.checker import compile_script
from meshwit.lang.gc_pause import startup_imports
from meshwit.peer.leader.process.runtime import ScriptRuntime
from meshwit.plugins.registry import Registry, load_controller
from meshwit.system import SYSTEM
from meshwit.system.standard_streams import take_stdin

OBJECTS_PER_COLLECTION: Final = 100_000
"""Script values have no cycles, so frequent collections would only cost time."""
UPGRADED: Final = 3
"""Exit code if the installed meshwit is not the peer's version."""


def send(pipe: IO[bytes], message: object) -> None:
    """Write a message. Buffers go to the pipe without a copy."""
    pickler = pickle.Pickler(pipe, protocol=5)
    pickler.dispatch_table = {memoryview: lambda view: (memoryview, (pickle.PickleBuffer(view.toreadonly()),))}
    pickler.dump(message)
    pipe.flush()


def _load_runtime(version: str, path: list[str], references: list[str], blobs: str) -> ScriptRuntime:
    if version != meshwit.__version__:
        sys.exit(UPGRADED)
    sys.path[:] = path
    controllers = []
    for reference in references:
        with contextlib.suppress(Exception):  # uninstalled meanwhile; a script that uses it fails to compile
            controllers.append(load_controller(reference))
    registry = Registry(controllers, {})
    store = BlobStore(Path(blobs))
    codec = registry.codec(store.wire_type())
    return ScriptRuntime(
        registry, codec, lambda text, filename: compile_script(text, registry.offer, filename), {}, store
    )


def _call(runtime: ScriptRuntime, function: Callable[..., Any], arguments: tuple[Any, ...]) -> object:
    try:
        return function(runtime, *arguments)
    except Exception as error:
        details = traceback.format_exc()
        try:
            portable: Exception = pickle.loads(pickle.dumps(error))
        except Exception:
            portable = RuntimeError(f"{type(error).__name__}: {error}")
        portable.add_note(details)
        return portable


def main() -> None:
    """Serve until the peer closes the pipe."""
    for number in (signal.SIGINT, signal.SIGTERM):  # at a shutdown, the peer must first hand over its jobs
        signal.signal(number, signal.SIG_IGN)
    SYSTEM.die_when_closed(int(sys.argv[1]))
    with open(take_stdin(), "rb") as requests, open(os.dup(1), "wb") as replies, open(os.devnull, "wb") as null:
        os.dup2(null.fileno(), 1)  # inline activities may print
        with contextlib.suppress(EOFError):
            with startup_imports():
                runtime = _load_runtime(*pickle.load(requests))
            gc.set_threshold(OBJECTS_PER_COLLECTION)
            while True:
                send(replies, _call(runtime, *pickle.load(requests)))


if __name__ == "__main__":
    main()
