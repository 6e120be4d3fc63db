"""Files that a browser sends for a job. An upload is a folder whose random name the browser chooses."""

import asyncio
import os
import re
import shutil
from pathlib import Path
from typing import Final

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from meshwit.blob import size_text
from meshwit.files.atomic_write import open_atomically
from meshwit.files.eviction import evict
from meshwit.files.kept_folders import UPLOADS
from meshwit.peer.cache.known_profiles import find_profiles
from meshwit.peer.cache.upload_store import list_uploads, locate_uploads
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.browser.grants import find_visitor
from meshwit.peer.control.json_routes import error_response
from meshwit.workspace.paths import join_inside

PERSON_BYTES_MAX: Final = 4 * 10**9
"""Limits the total size of one person's stored uploads."""
FILE_BYTES_MIN: Final = 100_000
"""What a file or folder counts as at least, which limits their number."""
SPARE_BYTES: Final = 10**9
STALL_S: Final = 60.0


def upload_folder(upload: str, guest: str) -> Path:
    """The folder of an upload, which need not exist. Raises PeerError."""
    if not re.fullmatch(r"[0-9a-f]{32}", upload):
        raise PeerError("the name of an upload has 32 hex digits")
    return locate_uploads(guest) / upload


def uploaded_files(folder: Path) -> dict[str, Path]:
    """The files of an upload by their paths in it. Raises PeerError if there are none."""
    if not (
        files := {each.relative_to(folder).as_posix(): each for each in sorted(folder.rglob("*")) if each.is_file()}
    ):
        raise PeerError("the upload is no longer stored", "choose the files again")
    return files


class BrowserUploads:
    """Receives one file per person at a time."""

    def __init__(self) -> None:
        self._turns: dict[Path, asyncio.Lock] = {}
        self._used: dict[Path, tuple[Path, int]] = {}

    async def receive(self, request: Request) -> Response:
        """Store the body under `?path=`."""
        try:
            visitor = find_visitor(request.scope)
            folder = upload_folder(request.path_params["upload"], visitor.share.name if visitor else "")
            path, size = request.query_params.get("path", ""), int(request.headers.get("content-length", "-1"))
            file = join_inside(folder, os.fsencode(path))
            if size < 0 or "transfer-encoding" in request.headers:
                return error_response(411, "an upload needs a Content-Length")
            async with self._turns.setdefault(folder.parent, asyncio.Lock()):
                used = await self._check_room(
                    folder, max(size, FILE_BYTES_MIN) + FILE_BYTES_MIN * sum(not each.exists() for each in file.parents)
                )
                file.parent.mkdir(parents=True, exist_ok=True)
                with open_atomically(file) as target:
                    chunks = request.stream()
                    while chunk := await asyncio.wait_for(anext(chunks, b""), STALL_S):
                        await asyncio.to_thread(target.write, chunk)
                self._used[folder.parent] = folder, used
        except PeerError as error:
            return error_response(409, error.message, error.hint)
        except (OSError, ValueError, ClientDisconnect) as error:
            return error_response(409, f"the file was not stored: {getattr(error, 'strerror', None) or error}")
        return Response(b"null", media_type="application/json")

    async def _check_room(self, folder: Path, size: int) -> int:
        """Return the person's total with `size` added. Unless the caller stores it, the next call measures again."""
        latest, used = self._used.pop(folder.parent, (None, 0))
        if latest != folder or used + size > PERSON_BYTES_MAX:
            used = await asyncio.to_thread(_tidy_and_measure, folder.parent)
        if used + size > PERSON_BYTES_MAX:
            raise PeerError(
                f"a person's uploads are limited to {size_text(PERSON_BYTES_MAX)}",
                f"each is kept for {UPLOADS.days} days",
            )
        if shutil.disk_usage(folder.parent).free < size + SPARE_BYTES:
            raise PeerError("the disk of this device has no room for the upload")
        return used + size


def _tidy_and_measure(person: Path) -> int:
    person.mkdir(0o700, parents=True, exist_ok=True)
    evict(list(list_uploads(find_profiles())), bytes_max=-1)  # empty ones count too
    return sum(max(each.stat().st_size, FILE_BYTES_MIN) for each in person.rglob("*"))
