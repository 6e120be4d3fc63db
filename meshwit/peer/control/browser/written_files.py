"""Routes for the files that a job has written in its copy of an upload."""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path, PurePosixPath
from typing import Final
from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import BaseRoute

from meshwit.peer.control.access import Access
from meshwit.peer.control.browser.grants import MANAGING
from meshwit.peer.control.browser.result_archive import ArchiveMember, send_archive
from meshwit.peer.control.browser.upload_copies import UploadCopies, list_written
from meshwit.peer.control.job_views import WrittenFile, WrittenFiles
from meshwit.peer.control.json_routes import error_response, job_get_route
from meshwit.peer.control.openapi import DescribedRoute

ADDRESSES_MAX: Final = 1_000
"""More tickets would hold up the peer's event loop. The archive has all files."""
_BYTES: Final = "application/octet-stream"
_HEADERS: Final = {"cache-control": "no-store", "x-content-type-options": "nosniff"}


def written_routes(copies: UploadCopies, access: Access) -> list[BaseRoute]:
    """The routes that list and download them."""

    async def find(job: str) -> tuple[Path, dict[str, int]] | None:
        found = await copies.find_for_run(job)
        return None if found is None else (found[0], await asyncio.to_thread(list_written, *found))

    async def written(job: str) -> WrittenFiles:
        """The files that a job has created or changed in its copy of an upload."""
        if (found := await find(job)) is None:
            return WrittenFiles()
        folder, sizes = found
        address = f"/v1/jobs/{quote(job, safe='')}/written-file?path="
        named = [(_as_text(path), size) for path, size in sizes.items()]
        files = [
            WrittenFile(name, size, access.add_ticket(address + quote(name, safe="")) if place < ADDRESSES_MAX else "")
            for place, (name, size) in enumerate(named)
        ]
        return WrittenFiles(str(folder), files, access.add_ticket(address))

    async def endpoint(request: Request) -> Response:
        """One file that a job has written, by `path`; without that, a ZIP archive with all of them."""
        job, name = request.path_params["job"], request.query_params.get("path", "")
        folder, sizes = await find(job) or (Path(), {})
        if sizes and not name:
            return send_archive(job, _open_all(folder, sizes))
        if (path := next((each for each in sizes if _as_text(each) == name), None)) is None:
            return error_response(409, "the job has not written that file, or it was deleted")
        return FileResponse(folder / path, headers=_HEADERS, media_type=_BYTES, filename=PurePosixPath(name).name)

    download = DescribedRoute(
        "/v1/jobs/{job}/written-file", endpoint, "GET", None, endpoint, {"path": "string"}, grant=MANAGING
    )
    download.content_type = _BYTES
    return [job_get_route("written", written, written, MANAGING), download]


async def _open_all(folder: Path, sizes: dict[str, int]) -> AsyncIterator[ArchiveMember]:
    for path, size in sizes.items():
        yield _as_text(path), size, (folder / path).open("rb")


def _as_text(path: str) -> str:
    """A program may give a file a name that is not in UTF-8."""
    return os.fsencode(path).decode(errors="backslashreplace")
