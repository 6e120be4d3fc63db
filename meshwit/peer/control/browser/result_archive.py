"""Streams the files of a job that has ended as one ZIP archive, with frames under their scene's names.

Files are fetched one by one, and are not compressed. If one is unavailable, the connection ends without the last chunk,
so that browsers report a failed download.
"""

import asyncio
import contextlib
import sys
import time
import zipfile
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import IO, Final, NamedTuple
from urllib.parse import quote

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import BaseRoute

from meshwit.codec import Codec
from meshwit.lang.argument_formatting import FRAME_LABELS
from meshwit.outcome import Outcome
from meshwit.peer.control.access import Access
from meshwit.peer.control.api import JobsApi, PeerError
from meshwit.peer.control.browser.grants import EVERY_LINK
from meshwit.peer.control.job_control import ignore_event
from meshwit.peer.control.job_results import result_views
from meshwit.peer.control.job_views import FileView, ResultView
from meshwit.peer.control.json_routes import error_response, job_get_route
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.peer.control.views import UNFINISHED
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError, convert_outcome
from meshwit.plugins.blender.frame_files import ARCHIVE, list_bundle
from meshwit.plugins.blender.frame_paths import FramePaths

CHUNK_BYTES: Final = 1 << 20
type ArchiveMember = tuple[str, int, IO[bytes]]
"""A path in an archive, the size, and the open content."""


class ArchivedFile(NamedTuple):
    """A result and its name. A frame may be a bundle, which names its own files."""

    file: FileView
    name: str
    is_frame: bool = False


def archive_routes(jobs: JobsApi, access: Access) -> list[BaseRoute]:
    """The routes behind **Download all**."""

    async def download(job: str) -> str:
        """The address of a ZIP archive with the files of a job that has ended. It works without a token."""
        await _list_files(jobs, job)
        return access.add_ticket(f"/v1/jobs/{quote(job, safe='')}/archive?save=true")

    async def endpoint(request: Request) -> Response:
        """A ZIP archive with the files of a job that has ended."""
        try:
            stem, files = await _list_files(jobs, request.path_params["job"])
        except PeerError as error:
            return error_response(409, error.message, error.hint)
        return send_archive(stem, _open_results(jobs, stem, files))

    archive = DescribedRoute("/v1/jobs/{job}/archive", endpoint, "GET", form=None, action=endpoint, grant=EVERY_LINK)
    archive.content_type = ARCHIVE
    return [job_get_route("download", download, download, EVERY_LINK), archive]


async def _list_files(jobs: JobsApi, job: str) -> tuple[str, list[ArchivedFile]]:
    if any(view.id == job and view.state in UNFINISHED for view in await jobs.jobs(job)):
        raise PeerError("the job has not ended")
    run = await jobs.attach(job, ignore_event)
    try:
        results = await convert_outcome(await run.outcome(), jobs.codec, _list_results)
    except ScriptProcessError as reason:
        raise PeerError(str(reason)) from None
    finally:
        run.detach()
    stem = PurePosixPath(run.script.filename.replace("\\", "/")).stem or "results"
    if FRAME_LABELS in run.script.parameters:
        files = sorted(_name_frames(run.script, stem, results), key=lambda archived: archived.name)
    else:
        files = [ArchivedFile(file, file.name) for result in results for file in result.files]
    if not files:
        raise PeerError("the job has no files, or they have expired")
    await jobs.file(files[0].file.hash, files[0].file.size)  # an error cannot be shown once the download has begun
    return stem, files


def _list_results(outcome: Outcome, _: Codec) -> list[ResultView]:
    return result_views(outcome, files_max=sys.maxsize - 1)


def _name_frames(script: JobScript, stem: str, results: Sequence[ResultView]) -> Iterator[ArchivedFile]:
    names: dict[int | None, str] = {}
    with contextlib.suppress(msgspec.MsgspecError):
        labels = msgspec.json.decode(script.parameters[FRAME_LABELS], type=list[tuple[int, str]])
        names = {item: name for item, (_, name) in enumerate(labels)}
    for result in results:
        for file in result.files:
            if result.name == "video":
                yield ArchivedFile(file, stem + PurePosixPath(file.name).suffix)
            elif result.name.startswith("shots"):
                if file.media_type != ARCHIVE and file.place not in names:
                    raise PeerError("the render has too many frames for one download", "use `meshwit result`")
                yield ArchivedFile(file, names.get(file.place, ""), is_frame=True)


class _PendingBytes(bytearray):
    """What `zipfile` has written and the browser has not yet got."""

    def write(self, data: bytes) -> int:
        self.extend(data)
        return len(data)

    def flush(self) -> None:
        """The bytes stay until they are taken."""

    close = flush

    def __bool__(self) -> bool:  # `zipfile` takes a false file for a closed one
        return True

    def take(self) -> bytes:
        data = bytes(self)
        self.clear()
        return data


def send_archive(stem: str, members: AsyncIterator[ArchiveMember]) -> Response:
    """A response that a browser saves as `stem.zip`."""
    headers = {
        "content-disposition": f"attachment; filename*=utf-8''{quote(stem, safe='', errors='replace')}.zip",
        "cache-control": "no-store",
        "x-content-type-options": "nosniff",
    }
    return StreamingResponse(_stream(members), headers=headers, media_type=ARCHIVE)


async def _stream(members: AsyncIterator[ArchiveMember]) -> AsyncIterator[bytes]:
    pending, now = _PendingBytes(), time.localtime()[:6]
    with zipfile.ZipFile(pending, "w") as archive:
        async for name, size, source in members:
            parts = (part for part in name.replace("\\", "/").split("/") if part not in ("", ".", ".."))
            entry = zipfile.ZipInfo("/".join(parts), now)
            entry.file_size, entry.external_attr = size, 0o644 << 16
            with source, archive.open(entry, "w") as member:
                while chunk := await asyncio.to_thread(source.read, CHUNK_BYTES):
                    member.write(chunk)
                    yield pending.take()
    yield pending.take()


async def _open_results(jobs: JobsApi, stem: str, files: Sequence[ArchivedFile]) -> AsyncIterator[ArchiveMember]:
    for archived in files:
        for member in _open_members(archived, await jobs.file(archived.file.hash, archived.file.size), stem):
            yield member


def _open_members(archived: ArchivedFile, path: Path, stem: str) -> Iterator[ArchiveMember]:
    file, name, is_frame = archived
    if not is_frame or file.media_type != ARCHIVE:
        yield _place_frame([""], "", name, stem) if is_frame else name, file.size, path.open("rb")
        return
    with zipfile.ZipFile(path) as bundle:
        members = list_bundle(bundle)
        folders = [member.folder for member in sorted(members, key=lambda member: member.name != name)]
        for member in members:
            placed = _place_frame(folders, member.folder, member.name, stem)
            yield placed, member.entry.file_size, bundle.open(member.entry)


def _place_frame(folders: Sequence[str], folder: str, name: str, stem: str) -> str:
    """The path that a file has below `--out`."""
    return FramePaths(Path(), folders, Path(), stem).place(folder, name).as_posix()
