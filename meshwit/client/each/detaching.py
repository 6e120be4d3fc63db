"""`--detach`: the command runs again in the background, since a process on this device must apply the results."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.atomic_write import whole_file
from meshwit.system import SYSTEM
from meshwit.workspace.paths import remove_tree

_VARIABLE: Final = "MESHWIT_EACH_DETACHED"
KEPT_DAYS: Final = 30


def detach() -> tuple[str, Path]:
    """Start this command in the background. Returns the job's id and the folder of its output. Raises CommandError."""
    (parent := SYSTEM.cache_folder() / "each").mkdir(parents=True, exist_ok=True)
    for old in parent.iterdir():
        if time.time() - max(each.stat().st_mtime for each in (old, *old.glob("std*"))) > KEPT_DAYS * 86_400:
            remove_tree(old)
    folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))
    with (folder / "stdout").open("wb") as stdout, (folder / "stderr").open("wb") as stderr:
        process = subprocess.Popen(
            [sys.executable, "-m", "meshwit", *sys.argv[1:]], stdout=stdout, stderr=stderr,
            close_fds=False,  # `:::: <(ls)` names an inherited descriptor
            **SYSTEM.python_options({**os.environ, _VARIABLE: str(folder)}),
        )  # fmt: skip
    while process.poll() is None and not (folder / "job").exists():
        time.sleep(0.02)
    if not (folder / "job").exists():
        message = (folder / "stderr").read_text(errors="replace").strip().removeprefix("error: ")
        raise CommandError(message, code=ExitCode.USAGE)
    return (folder / "job").read_text(), folder


def detached_folder() -> Path | None:
    """The output folder if this is the background process. Call it once, before any run starts."""
    return Path(name) if (name := os.environ.pop(_VARIABLE, "")) else None


def announce(folder: Path, job: str) -> None:
    """Let the command that started this process return."""
    with whole_file(folder / "job") as file:
        file.write(job.encode())
