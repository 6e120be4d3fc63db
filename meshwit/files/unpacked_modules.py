"""Unpack a remote caller's modules once for all local worker processes."""

import os
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from meshwit.files.blob_store import BlobStore
from meshwit.files.media_types import DEFAULT_MEDIA_TYPE
from meshwit.files.unpacking import unpack
from meshwit.system import SYSTEM

MODULES: Final = "modules-"
"""Name prefix of the unpacked folders."""
ABOVE: Final = Path(*"_" * 8)
"""Empty placeholders for the caller's parent folders. Without them, `../data` or `parents[1] / "data"` would resolve
into the temporary folder, which tasks may use."""
_USER: Final = "user-"
"""Name prefix of the files that say which process may import from which folder."""


def unpack_modules(blobs: BlobStore, archive: Sequence[Any], scratch: Path) -> Path:
    """The folder with the files of an archive. Raises OSError and BadZipFile.

    Args:
        archive: its hash and size.
        scratch: for such folders.
    """
    hash, size = archive
    folder = scratch / f"{MODULES}{hash[:32]}" / ABOVE
    scratch.mkdir(parents=True, exist_ok=True)
    (scratch / f"{_USER}{os.getpid()}-{MODULES}{hash[:32]}").touch()
    if not folder.exists():
        unpack(blobs.path(blobs.bind(hash, size, DEFAULT_MEDIA_TYPE)), folder)
    return folder


def retire_unused_modules(scratch: Path) -> list[Path]:
    """Rename the folders that no living process has used, and return them for removal. Raises OSError.

    Each edit of a caller's modules makes another folder. Call this only while no task runs.
    """
    used = set()
    for marker in scratch.glob(f"{_USER}*-{MODULES}*"):
        process, _, name = marker.name.removeprefix(_USER).partition("-")
        if SYSTEM.process_exists(int(process)):
            used.add(name)
        else:
            marker.unlink()
    unused = [folder for folder in scratch.glob(f"{MODULES}*") if folder.name not in used]
    return [folder.rename(scratch / f"{MODULES}retired-{uuid.uuid4().hex}") for folder in unused]
