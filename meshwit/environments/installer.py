"""Runs uv, with the configuration of the device's owner, and shortens its errors to one line."""

import asyncio
import logging
import os
import re
import shutil
import subprocess
import sysconfig
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshwit.environments.descriptions import BuildError, NoInterpreterError
from meshwit.model.display_text import one_line

DISK_FULL: Final = "the disk is full"
POLL_S: Final = 0.02
_REASONS: Final = (
    (r"No space left|not enough space|[Qq]uota exceeded", DISK_FULL),
    (r"(\S+) ha(?:s|ve) no (?:usable )?wheels", r"\1 has no wheel for this device"),
    (r"(\S+) was not found in the (?:package registry|provided)", r"\1 is not in the package index"),
    (r"there is no version of (\S+)", r"\1 is not in the package index"),
    (
        r"error sending request|Request failed after|[Nn]etwork (?:connectivity is|was) disabled",
        "the package index cannot be reached",
    ),
)
_log = logging.getLogger(__name__)


def find_uv() -> str | None:
    """The uv that was installed with meshwit, or else the owner's. A service's PATH often lacks both."""
    folders = sysconfig.get_path("scripts"), os.environ.get("PATH", ""), os.path.expanduser("~/.local/bin")
    return shutil.which("uv", path=os.pathsep.join(filter(None, folders)))


async def create_venv(scratch: Path, python: str, folder: Path) -> None:
    """Create an empty environment for an interpreter, a version or a range of versions. Raises BuildError."""
    try:
        await run_uv(scratch, "venv", "--no-project", f"--python={python}", str(folder))
    except BuildError as reason:
        if any(each in str(reason) for each in ("No interpreter", "download", "cannot be reached")):
            raise NoInterpreterError(f"Python {python} is not installed, and uv cannot download it") from None
        raise


async def run_uv(scratch: Path, *arguments: str, indexes: Sequence[str] = ()) -> None:
    """Run uv in a folder that also takes its cache, which would otherwise grow without bound. Raises BuildError."""
    if (program := find_uv()) is None:
        raise BuildError("uv is not installed")
    variables = {**os.environ, "UV_CACHE_DIR": str(scratch / "cache"), "UV_LINK_MODE": "hardlink", "NO_COLOR": "1"}
    if "PIP_INDEX_URL" in variables:
        variables.setdefault("UV_INDEX_URL", variables["PIP_INDEX_URL"])
    if indexes:  # not as arguments, since they may hold passwords
        variables["UV_INDEX"] = " ".join([*variables.get("UV_INDEX", "").split(), *indexes])
    with tempfile.TemporaryFile() as output:
        with subprocess.Popen(
            [program, "--quiet", *arguments],
            cwd=scratch,
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        ) as process:
            try:
                while process.poll() is None:
                    await asyncio.sleep(POLL_S)
            finally:
                process.kill()
        output.seek(0)
        printed = output.read().decode(errors="replace")
    if process.returncode:
        _log.info("uv failed: %s", printed)
        text = " ".join(re.sub("[×│├╰─▶]|error:", " ", printed).split())
        known = (found.expand(reason) for pattern, reason in _REASONS if (found := re.search(pattern, text)))
        raise BuildError(one_line(next(known, text or f"uv ended with exit code {process.returncode}"), 250))
