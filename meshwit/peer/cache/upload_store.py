"""Where the dashboard's uploads are stored, and which of them jobs still need."""

import hashlib
from collections.abc import Iterable, Iterator
from pathlib import Path, PureWindowsPath
from typing import Final, NamedTuple

from meshwit.files.blob_store import read_reservations
from meshwit.files.eviction import IN_USE, CacheEntry
from meshwit.files.kept_folders import UPLOADS
from meshwit.peer.cache.job_leases import find_busy_since
from meshwit.system import SYSTEM
from meshwit.system.home import PROMISED_FOLDER

COPY_RECORDS: Final = "upload_copies"
"""The folder in a profile with a file `JOB.COPY` for each listed job that works in a copy of an upload."""


class RecordedCopy(NamedTuple):
    """A job's copy of an upload, and the file in a profile that protects it."""

    job: str
    folder: Path
    file: Path


def locate_copies() -> Path:
    """Return the folder with the copies in which jobs work. They do not count towards a person's uploads."""
    return SYSTEM.cache_folder() / UPLOADS.name / "jobs"


def is_upload_copy(folder: str) -> bool:
    """Whether a job's folder, which may be on a device of any system, is a copy of an upload."""
    return PureWindowsPath(folder).parts[-3:-1] == locate_copies().parts[-2:]


def list_copy_records(profile: Path) -> list[RecordedCopy]:
    """Return the copies that a peer keeps."""
    files = (profile / COPY_RECORDS).glob("[!.]*.*")
    return [RecordedCopy(file.stem, locate_copies() / file.suffix[1:], file) for file in files]


def locate_uploads(guest: str = "") -> Path:
    """Return the folder with the uploads of a guest, or of this device's user."""
    return SYSTEM.cache_folder() / UPLOADS.name / hashlib.sha256(guest.encode()).hexdigest()[:16]


def name_uploads(roots: Iterable[str]) -> list[str]:
    """Return the names under which to reserve the uploads among a job's folders."""
    return [root.name for root in map(Path, roots) if root.parent.name == locate_uploads().name]


def list_uploads(profiles: Iterable[Path]) -> Iterator[CacheEntry]:
    """Jobs work in copies of the user's uploads. A stored job may work in the uploads themselves.

    The uploads of guests are copied into blobs at submission.
    """
    reserved: set[str] = set()
    for profile in profiles:
        reserved |= read_reservations(profile / PROMISED_FOLDER)
        reserved |= {each.folder.name for each in list_copy_records(profile)}
    busy_since = find_busy_since()
    for entry in UPLOADS.list_entries([SYSTEM.cache_folder()]):
        folder = Path(entry.path)
        may_be_running = folder.parent == locate_uploads() and busy_since < entry.protected_until
        yield entry._replace(protected_until=IN_USE) if may_be_running or folder.name in reserved else entry
