"""Bundle a bug report in one file: versions, findings, this device's view of the mesh, and its log."""

from __future__ import annotations

import contextlib
import importlib.metadata
import itertools
import json
import os
import platform
import re
import sys
import zipfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.debug_log import DEBUG_LOG
from meshwit.peer.control.api import Finding
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.system.home import default_folder
from meshwit.version import __version__
from meshwit.workspace.attempt_log import read_attempts
from meshwit.workspace.file_view.availability import view_capabilities

LOGS: Final = ("peer.log", "peer.log.1", "events.jsonl", "events.jsonl.1")
ATTEMPTS_MAX: Final = 1000
VALUE_CHARS_MIN: Final = 8
"""Shorter values of variables, such as `1` or `true`, also occur by chance."""


def collect_sections(
    home: Path | None, client: ControlClient | None, findings: Sequence[Finding]
) -> Iterator[tuple[str, str]]:
    """Name and text of each part. Excludes keys, tokens, scripts and results."""
    system = {"meshwit": __version__, "python": sys.version, "system": platform.platform()}
    yield "about.json", _format_json(system | {"facilities": view_capabilities(), "packages": _list_versions()})
    yield "findings.json", _format_json(findings)
    if client is not None:
        yield "mesh.json", _format_json(client.mesh())
        yield "peers.json", _format_json(client.peers())
        yield "jobs.json", _format_json(client.jobs())
    for folder in profile_folders(home_folder(home)):
        for name in LOGS:
            log = folder / name
            if log.is_file():
                yield f"{folder.name}/{name}", log.read_text(encoding="utf-8", errors="replace")
    for name in (DEBUG_LOG, f"{DEBUG_LOG}.1"):
        if (log := default_folder() / name).is_file():
            yield name, log.read_text(encoding="utf-8", errors="replace")


def describe_job(job: str, explanation: Sequence[str]) -> str:
    """Return a job's explanation, followed by what its first attempts have read and written."""
    lines = [f"job {job}", *explanation]
    for attempt in itertools.islice(read_attempts(job), ATTEMPTS_MAX):
        lines += ["", f"item {attempt.item}", *attempt.describe()]
    return "\n".join(lines)


def _list_versions() -> dict[str, str]:
    """Return the installed versions of meshwit's dependencies and extras."""
    versions = {}
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        for requirement in importlib.metadata.requires("meshwit") or ():
            name = re.split(r"[^\w.-]", requirement)[0]
            with contextlib.suppress(importlib.metadata.PackageNotFoundError):
                versions[name] = importlib.metadata.version(name)
    return versions


def _hide_variables(content: str) -> str:
    """Replace the values of variables by their names. A shell may have expanded a token into a job's command."""
    for name, value in sorted(os.environ.items(), key=lambda variable: -len(variable[1])):
        if len(value) >= VALUE_CHARS_MIN:
            for spelling in (value, json.dumps(value, ensure_ascii=False)[1:-1]):
                content = content.replace(spelling, f"${name}")
                # Long commands are cut short in lists of jobs. A path shares its beginning with too many others.
                if not os.path.isabs(value):
                    content = _hide_beginnings(content, spelling, f"${name}")
    return content


def _hide_beginnings(content: str, value: str, replacement: str) -> str:
    first, *others = content.split(value[:VALUE_CHARS_MIN])
    rest = value[VALUE_CHARS_MIN:]
    tails = (part.removeprefix(os.path.commonprefix([part, rest])) for part in others)  # noqa: RUF071 - no paths
    return replacement.join([first, *tails])


def _format_json(value: Any) -> str:
    return msgspec.json.format(msgspec.json.encode(value)).decode()


def write_bundle(path: Path, parts: Sequence[tuple[str, str]]) -> None:
    """Write the parts into a new zip file. Raises CommandError."""
    try:
        with zipfile.ZipFile(path, "x", zipfile.ZIP_DEFLATED) as bundle:
            for name, text in parts:
                bundle.writestr(name, _hide_variables(text).encode(errors="replace"))
    except OSError as reason:
        raise CommandError(f"cannot write {path}: {reason.strerror}", code=ExitCode.FAILED) from None
