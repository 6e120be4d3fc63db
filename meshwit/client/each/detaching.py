"""`--detach` for a job that may need a process on this device: the command runs again in the background."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.atomic_write import open_atomically
from meshwit.files.kept_folders import DETACHED_OUTPUT, LOCK_FILE
from meshwit.model.job_options import JobOptions
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor

_VARIABLE: Final = "MESHWIT_EACH_DETACHED"


def make_output_folder() -> Path:
    """A new folder for the output of a detached job. Raises OSError."""
    (parent := SYSTEM.cache_folder() / DETACHED_OUTPUT.name).mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))


def detach() -> str:
    """Start this command in the background, and show its messages until it has a job id. Raises CommandError."""
    folder = make_output_folder()
    with (folder / "stdout").open("wb") as stdout, (folder / "submission").open("wb") as stderr:
        process = subprocess.Popen(
            [sys.executable, "-m", "meshwit", *sys.argv[1:]],
            stdout=stdout,
            stderr=stderr,
            close_fds=False,  # `:::: <(ls)` names an inherited descriptor
            **SYSTEM.python_options({**os.environ, _VARIABLE: str(folder)}),
        )
    with (folder / "submission").open(encoding="utf-8", errors="replace") as messages:
        while True:
            is_over = process.poll() is not None or (folder / "job").exists()
            console.say(messages.read(), end="")
            if is_over:
                break
            time.sleep(0.02)
    if not (folder / "job").exists():
        raise CommandError("the job was not started", code=ExitCode.USAGE)
    return (folder / "job").read_text()


def show_id(job: str, options: JobOptions, *, as_json: bool) -> None:
    """Print the id of a detached job, as `meshwit run` does."""
    console.show(
        json.dumps({"state": "scheduled" if options.is_scheduled else "running", "id": job}) if as_json else job
    )


def detached_folder() -> Path | None:
    """The output folder if this is the background process. Call it once, before any run starts."""
    return Path(name) if (name := os.environ.pop(_VARIABLE, "")) else None


def announce(folder: Path, job: str) -> None:
    """Let the command that started this process return. The folder is protected from eviction until it exits."""
    with contextlib.suppress(OSError):
        SYSTEM.try_lock(open_descriptor(folder / LOCK_FILE, os.O_RDWR | os.O_CREAT))
    sys.stderr.flush()
    with (folder / "stderr").open("ab") as errors:
        os.dup2(errors.fileno(), sys.stderr.fileno())
    with open_atomically(folder / "job") as file:
        file.write(job.encode())
