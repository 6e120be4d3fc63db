"""The worker pool of a command that has no peer."""

import contextlib
import os
import sys
import time
from pathlib import Path

import pytest

from meshwit.client.each.run_pool import RunPool
from meshwit.files.blob_store import BlobStore
from meshwit.programs.messages import Packed, RunReply, RunRequest, pack, unpack

pytestmark = pytest.mark.processes


@pytest.mark.skipif(sys.platform == "win32", reason="needs a POSIX shell")
def test_a_cancelled_run_does_not_disturb_the_next_stream(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """An interrupted job asks for its leftovers while its runs are still being killed."""
    store = BlobStore(tmp_path / "blobs")

    def request(command: bytes) -> Packed:
        return pack(RunRequest(command, folder=os.fsencode(tmp_path), in_place=True), (), store)

    with contextlib.closing(RunPool(store)) as pool:
        first, second = pool.open_stream(os.environ), pool.open_stream(os.environ)
        first.submit(request(b"touch started; sleep 60"))
        deadline = time.monotonic() + 30
        while not (tmp_path / "started").exists():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        first.cancel()
        reply = unpack(second.submit(request(b"echo next")).result(20), RunReply)
    assert reply.stdout == b"next\n"
    assert not [record for record in caplog.records if record.name == "asyncio"]
