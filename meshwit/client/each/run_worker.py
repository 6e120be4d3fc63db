"""The loader of the worker processes of a `RunPool`. They run only programs, so they need no controllers."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from meshwit.codec import Codec
from meshwit.files.blob_store import BlobStore
from meshwit.peer.exec.task_threads import THREADS
from meshwit.programs.execution import execute
from meshwit.programs.run_host import RunHost
from meshwit.system import SYSTEM


def make_codec(setup: Mapping[str, Any]) -> Codec:
    """The codec for requests and replies whose blobs are in the folder `blobs`."""
    return Codec([BlobStore(Path(setup["blobs"])).wire_type()])


def load(program: Mapping[str, Any]) -> Callable[[Any], Any]:
    """The equivalent of `Program.Execute`, given the folders `blobs` and `scratch` and the caller's `variables`."""
    store, scratch = BlobStore(Path(program["blobs"])), Path(program["scratch"])
    host = RunHost(SYSTEM.host_name(), store, scratch, is_home=True, variables=program["variables"])

    def run(request: Any) -> Any:
        scratch.mkdir(parents=True, exist_ok=True)  # a cleaner of temporary files may have removed it
        return execute(request, host, log=False)[1]

    return THREADS.limit_threads(run, 1)
