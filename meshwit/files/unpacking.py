"""Unpack an archive atomically into a folder shared by several processes."""

import contextlib
import shutil
import tempfile
import zipfile
from collections.abc import Callable
from pathlib import Path


def unpack(archive: Path, folder: Path, complete: Callable[[Path], None] = lambda _: None) -> None:
    """Unpack a zip file unless another process does so first; `complete` adds to it. Raises OSError and BadZipFile."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    fresh = Path(tempfile.mkdtemp(dir=folder.parent))
    with zipfile.ZipFile(archive) as packed:
        packed.extractall(fresh)
    complete(fresh)
    with contextlib.suppress(OSError):  # another process was quicker
        fresh.rename(folder)
    shutil.rmtree(fresh, ignore_errors=True)
