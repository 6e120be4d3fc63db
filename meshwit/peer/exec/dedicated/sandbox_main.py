"""The main module of a worker process in a sandbox."""

import contextlib
from pathlib import Path
from typing import Final

from meshwit.files.blob_store import BlobStore
from meshwit.peer.exec.messages import BlobChunk, FromWorker, RunResults
from meshwit.peer.exec.worker_main import WorkerRuntime, main

_CHUNK_BYTES: Final = 1 << 18


class SandboxedRuntime(WorkerRuntime):
    """Reports each task at once, since the peer times tasks by their results, and sends new blobs ahead of them."""

    flush_ns = 0

    def _send(self, message: FromWorker, inline: list[memoryview] | None = None) -> None:
        assert self._config.codec_setup is not None
        for name, size in message.blobs if isinstance(message, RunResults) else ():
            path = BlobStore.place_in(Path(self._config.codec_setup["blobs"]), name)
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # else the peer has it
                for start in range(0, max(1, size), _CHUNK_BYTES):
                    super()._send(BlobChunk(file.read(_CHUNK_BYTES), start + _CHUNK_BYTES >= size))
                path.unlink()
        super()._send(message, inline)


if __name__ == "__main__":
    main(SandboxedRuntime)
