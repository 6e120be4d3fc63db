"""Gives each job that starts with an upload its own copy as the working folder, and finds what it wrote there.

The upload stays as it was, so that **Run again** begins with the same files. A record in the peer's profile protects
the copy from cache cleaning for as long as the job is listed.
"""

import asyncio
import contextlib
import logging
import os
import secrets
import shutil
import stat
import time
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.files.eviction import DAY_S, scan_files
from meshwit.files.kept_folders import UPLOADS
from meshwit.peer.cache.upload_store import COPY_RECORDS, is_upload_copy, list_copy_records, locate_copies
from meshwit.peer.control.api import JobsApi, PeerError, Submission
from meshwit.peer.control.browser.uploads import upload_folder
from meshwit.peer.control.job_control import ignore_event
from meshwit.peer.control.job_results import job_script
from meshwit.peer.control.job_views import EarlierInputs, TypedJob
from meshwit.peer.control.views import UNFINISHED

TIDY_EVERY_S: Final = 600.0
_log = logging.getLogger(__name__)


class CopyRecord(msgspec.Struct, frozen=True):
    """What a job's working folder held at the start.

    Attributes:
        upload: the name of the upload, and `link` that of the shared link that sent it, if any.
        inputs: the size and the modification time in nanoseconds of each file, by its path.
    """

    upload: str
    link: str
    inputs: dict[str, tuple[int, int]]


class UploadCopies:
    """Starts the dashboard's jobs, and keeps the working folders of those with an upload.

    Args:
        profile: the peer's profile folder.
    """

    def __init__(self, jobs: JobsApi, profile: Path) -> None:
        self._jobs = jobs
        self._profile = profile
        self._unlisted: set[str] = set()

    async def start_job(self, asked: TypedJob) -> str:
        """Start a job, and return its id."""
        submission = await self._jobs.typed(asked)
        if submission.roots and not asked.folder:
            return await self._start_in_copy(submission, upload_folder(asked.upload, asked.guest))
        run = await self._jobs.submit(submission, ignore_event)
        run.detach()
        return run.id

    async def describe_inputs(self, job: str) -> EarlierInputs:
        """The parameter values of a job and its folder, for running it again."""
        script = await job_script(self._jobs, job)
        values = await self._jobs.describe_arguments(job, script)
        if (found := await self.find_for_run(job)) is None:
            is_copy = is_upload_copy(script.folder)
            return EarlierInputs(values, "" if is_copy else script.folder, is_upload_lost=is_copy)
        is_stored = upload_folder(found[1].upload, found[1].link).is_dir()
        return EarlierInputs(values, upload=found[1].upload if is_stored else "", is_upload_lost=not is_stored)

    async def _start_in_copy(self, asked: Submission, upload: Path) -> str:
        folder = locate_copies() / secrets.token_hex(16)
        try:
            record = await asyncio.to_thread(_copy, upload, asked.guest, folder)
            run = await self._jobs.submit(msgspec.structs.replace(asked, roots=(folder,)), ignore_event)
        except PeerError:
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
            raise
        run.detach()
        file = self._profile / COPY_RECORDS / f"{run.id}.{folder.name}"
        try:
            await asyncio.to_thread(write_private, file, msgspec.msgpack.encode(record))
        except OSError as reason:
            hint = f"its files will be in {folder}, for {UPLOADS.days} days"
            raise PeerError(
                f"the job {run.id} has started, but its folder cannot be recorded: {reason}", hint
            ) from None
        return run.id

    async def find_for_run(self, job: str) -> tuple[Path, CopyRecord] | None:
        """As `find`, also for a run of a repeating job. All its runs work in the folder of that job."""
        if found := await asyncio.to_thread(self.find, job):
            return found
        schedule = next((view.id for view in await self._jobs.jobs() if job in view.runs), None)
        return None if schedule is None else await asyncio.to_thread(self.find, schedule)

    def find(self, job: str) -> tuple[Path, CopyRecord] | None:
        """A job's working folder and its record; None unless it was started here with an upload. Blocks."""
        for each in list_copy_records(self._profile):
            if each.job == job:
                with contextlib.suppress(OSError, msgspec.MsgspecError):
                    return each.folder, msgspec.msgpack.decode(each.file.read_bytes(), type=CopyRecord)
        return None

    async def run(self) -> None:
        """Tidy up periodically, until cancelled."""
        while True:
            await asyncio.sleep(TIDY_EVERY_S)
            try:
                await self.tidy(time.time())
            except OSError as reason:
                _log.warning("the folders of jobs from the dashboard were not tidied: %s", reason)

    async def tidy(self, now: float) -> None:
        """Release the folders of jobs that are no longer listed, and delete inputs that no job can need any more."""
        records = await asyncio.to_thread(list_copy_records, self._profile)
        listed = {view.id: view for view in await self._jobs.jobs()} if records else {}
        unlisted_before, self._unlisted = self._unlisted, set()
        for each in records:
            view = listed.get(each.job) or next(iter(await self._jobs.jobs(each.job)), None)
            if view is None and each.job in unlisted_before:
                each.file.unlink(missing_ok=True)
            elif view is None:  # it may be missing for a moment, as when a scheduled job starts
                self._unlisted.add(each.job)
            elif view.state not in UNFINISHED and view.started + view.elapsed_s + UPLOADS.days * DAY_S < now:
                await asyncio.to_thread(self._delete_inputs, each.job, each.file)

    def _delete_inputs(self, job: str, file: Path) -> None:
        if (found := self.find(job)) is None or not found[1].inputs:
            return
        folder, record = found
        for path, _ in _list_versions(folder).items() & record.inputs.items():
            (folder / path).unlink()
        write_private(file, msgspec.msgpack.encode(msgspec.structs.replace(record, inputs={})))


def list_written(folder: Path, record: CopyRecord) -> dict[str, int]:
    """The sizes of the files that a job has created or changed, by their paths in its folder."""
    return {path: size for path, (size, _) in sorted(_list_versions(folder).items() - record.inputs.items())}


def _copy(upload: Path, link: str, folder: Path) -> CopyRecord:
    try:
        folder.parent.mkdir(0o700, exist_ok=True)
        os.utime(upload)  # cache cleaning counts from the last use, and the copy inherits the time
        shutil.copytree(upload, folder)
    except OSError as reason:
        raise PeerError(f"the upload cannot be copied for the job: {reason}") from None
    return CopyRecord(upload.name, link, _list_versions(folder))


def _list_versions(folder: Path) -> dict[str, tuple[int, int]]:
    """Links are left out, since they may lead anywhere on this device."""
    return {
        Path(path).relative_to(folder).as_posix(): (each.st_size, each.st_mtime_ns)
        for path, each in scan_files(folder)
        if stat.S_ISREG(each.st_mode)
    }
