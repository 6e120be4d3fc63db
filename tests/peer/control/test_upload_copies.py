"""A job's copy of an upload lasts as long as the job is listed, and then only with what the job wrote."""

import asyncio
import os
import time

import pytest

from meshwit.files.eviction import DAY_S, evict
from meshwit.peer.cache.upload_store import list_uploads, locate_copies
from meshwit.peer.control.browser.upload_copies import UploadCopies, list_written
from meshwit.peer.control.browser.uploads import upload_folder
from meshwit.peer.control.job_views import TypedJob
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.mesh.roster import Roster
from meshwit.plugins.discovery import installed

pytestmark = pytest.mark.processes

UPLOAD = "ab" * 16
SCRIPT = 'Job:Main() { Files.WriteText("edited", "new"); Files.Move("moved", "done/moved"); }'


def test_written_files_stay_while_their_job_is_listed(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (upload := upload_folder(UPLOAD, "")).mkdir(parents=True)
    for name in ("read", "edited", "moved"):
        (upload / name).write_text("old")

    def clean_a_month_later() -> None:
        for path in locate_copies().rglob("*"):
            os.utime(path, (time.time() - 30 * DAY_S,) * 2)
        evict(list(list_uploads([tmp_path])), bytes_max=-1)

    async def scenario() -> None:
        async with JobEngine(
            installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path)
        ) as engine:
            copies = UploadCopies(jobs := JobRequests(engine, Roster(), tmp_path), tmp_path)
            job = await copies.start_job(TypedJob(text=SCRIPT, upload=UPLOAD))
            await (await jobs.attach(job, lambda _: None)).outcome()
            folder, _ = copies.find(job)
            await copies.tidy(time.time())
            assert (folder / "read").exists()  # a resumed job needs it
            await copies.tidy(time.time() + 4 * DAY_S)
            assert not (folder / "read").exists()
            clean_a_month_later()
            assert list_written(*copies.find(job)) == {"done/moved": 3, "edited": 3}
        async with JobEngine(installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            copies = UploadCopies(JobRequests(engine, Roster(), tmp_path), tmp_path)  # this one lists no jobs
            for _ in range(2):
                assert folder.exists()
                await copies.tidy(time.time())
                clean_a_month_later()
        assert not folder.exists()

    asyncio.run(scenario())
    assert {file.name: file.read_text() for file in upload.iterdir()} == dict.fromkeys(
        ("read", "edited", "moved"), "old"
    )
