"""An idle peer removes the temporary files of worker processes that have ended."""

import asyncio
import subprocess
import sys

import pytest

from meshwit.peer.cache import scratch_sweep

pytestmark = pytest.mark.processes

WORKER = """
import pathlib, zipfile
from meshwit.files.blob_store import BlobStore
from meshwit.files.unpacked_modules import unpack_modules
from meshwit.workspace.interrupted_runs import make_private_folder

store, scratch = BlobStore(pathlib.Path("blobs")), pathlib.Path("scratch")
for name in {names}:
    with zipfile.ZipFile("archive", "w") as archive:
        archive.writestr(zipfile.ZipInfo(name), "")
    blob = store.put_file(pathlib.Path("archive"))
    unpack_modules(store, (blob.hash, blob.size), scratch)
make_private_folder(scratch)
"""


def test_only_files_of_living_processes_stay(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(scratch_sweep, "SWEEP_S", 0.05)
    exec(WORKER.format(names=["shared.py"]), {})
    scratch = tmp_path / "scratch"
    needed = set(scratch.rglob("*"))
    subprocess.run([sys.executable, "-c", WORKER.format(names=["shared.py", "edited.py"])], check=True)
    assert set(scratch.rglob("*")) > needed

    async def sweep_once():
        rounds = asyncio.Queue()
        sweeping = asyncio.create_task(scratch_sweep.sweep_scratch(scratch, lambda: bool(rounds.put_nowait(None))))
        for _ in range(2):
            await rounds.get()
        sweeping.cancel()

    asyncio.run(sweep_once())
    assert set(scratch.rglob("*")) == needed
