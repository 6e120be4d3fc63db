"""The private files of a profile, such as keys: stored durably, and with errors that their owner can act on."""

import contextlib
import os
from pathlib import Path
from typing import Final

from meshwit.files.atomic_write import write_private
from meshwit.peer.trust.errors import ExposedFileError, TrustError
from meshwit.system import SYSTEM
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_replacement import replace_file
from meshwit.system.full_disk import full_disk, is_full

FILE_BYTES_MAX: Final = 64 * 1024 * 1024


def make_private_folder(folder: Path) -> None:
    """Creates the folder, closed to others, and missing folders above it."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise TrustError(
            f"the folder {folder} cannot be created ({error.strerror})", "set MESHWIT_HOME to another"
        ) from error


def save_private(path: Path, content: bytes, *, replace: bool = True) -> None:
    """Store a file durably. Raises TrustError, or FileExistsError if it exists and `replace` is false."""
    rename = replace_file if replace else _rename_exclusive
    try:
        write_private(path, content, durable=True, create_folder=False, rename=rename)
    except FileExistsError:
        raise
    except OSError as error:
        if is_full(error):
            full = full_disk(path)
            raise TrustError(f"{full.what}, {full.why}", full.do) from error
        raise TrustError(f"{path} cannot be written ({error.strerror})", "is the disk write protected?") from error
    with contextlib.suppress(OSError):
        sync_paths([path.parent])


def read_private(path: Path) -> bytes | None:
    """The content of a file; None if there is none. Raises TrustError if it is unreadable, or others can read it."""
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            if SYSTEM.is_open_to_others(status):
                raise ExposedFileError(f"{path} can be read by other users of this device", f"run: chmod 600 '{path}'")
            if status.st_size > FILE_BYTES_MAX:
                raise TrustError(f"{path} is too large to be ours ({status.st_size} bytes)")
            return file.read()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise TrustError(f"{path} cannot be read ({error.strerror})", "does it belong to another user?") from error


def _rename_exclusive(temporary: Path, path: Path) -> None:
    """Rename the file unless the name is taken. Without hard links, a brief race remains."""
    if not SYSTEM.rename_exclusive(temporary, path):
        if path.exists():
            raise FileExistsError(str(path))
        os.replace(temporary, path)
