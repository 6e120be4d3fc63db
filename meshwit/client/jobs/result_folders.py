"""Remembers the `--out` of jobs that may be resumed: in the current folder their files might replace another job's."""

import contextlib
import os
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client import console
from meshwit.files.atomic_write import open_atomically
from meshwit.model.display_text import sanitize
from meshwit.system import SYSTEM

_JOBS_MAX: Final = 256


def remember_out(job: str, out: Path) -> None:
    """Record a job's output folder. Ignores an unwritable cache."""
    if job and out != Path():
        known = {**_read(), job: os.fsencode(out.absolute())}
        with contextlib.suppress(OSError):
            _file().parent.mkdir(parents=True, exist_ok=True)
            with open_atomically(_file()) as file:
                file.write(msgspec.msgpack.encode(dict(list(known.items())[-_JOBS_MAX:])))


def choose_result_folder(job: str, given: Path | None, *, quiet: bool) -> Path:
    """Return the given folder, or else report and return the one from the job's run."""
    if given is not None or (known := _read().get(job)) is None:
        return given or Path()
    if not quiet:
        console.say(sanitize(f"its files go to {os.fsdecode(known)}, as in the original run"))
    return Path(os.fsdecode(known))


def _file() -> Path:
    return SYSTEM.cache_folder() / "result-folders.msgpack"


def _read() -> dict[str, bytes]:
    try:
        return msgspec.msgpack.decode(_file().read_bytes(), type=dict[str, bytes])
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return {}
