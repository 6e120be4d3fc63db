"""Bundle a bug report in one file: versions, findings, this device's view of the mesh, and its log."""

import contextlib
import importlib.metadata
import itertools
import os
import platform
import re
import sys
import zipfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.cli.redaction import Redactor, redact_attempt, redact_job, redact_peer
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.debug_log import DEBUG_LOG
from meshwit.peer.control.api import Finding
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.system.home import default_folder
from meshwit.version import __version__
from meshwit.workspace.attempt_log import read_attempts
from meshwit.workspace.file_view.availability import view_capabilities
from meshwit.workspace.wasted_work import WastedWork

PEER_LOGS: Final = ("peer.log", "peer.log.1")
EVENT_LOGS: Final = ("events.jsonl", "events.jsonl.1")
ATTEMPTS_MAX: Final = 1000


def collect_sections(
    home: Path | None, client: ControlClient | None, findings: Sequence[Finding]
) -> Iterator[tuple[str, str]]:
    """Yield the name and the redacted content of each file of the report."""
    redactor = Redactor(os.environ)
    for name, value in _collect_state(client, findings):
        encoded = msgspec.json.encode(redactor.redact_json(msgspec.to_builtins(value)))
        yield name, msgspec.json.format(encoded).decode()
    for folder in profile_folders(home_folder(home)):
        for name, log in _read_logs(folder, PEER_LOGS):
            yield f"{folder.name}/{name}", redactor.redact(log)
        for name, log in _read_logs(folder, EVENT_LOGS):
            yield f"{folder.name}/{name}", _redact_events(log, redactor)
    for name, log in _read_logs(default_folder(), (DEBUG_LOG, f"{DEBUG_LOG}.1")):
        yield name, redactor.redact(log)


def describe_job(job: str, placement: Sequence[str]) -> str:
    """Return a job's redacted explanation, followed by what its first attempts have read and written."""
    lines = [f"job {job}", *placement, *WastedWork(map(redact_attempt, read_attempts(job))).explain()]
    for attempt in itertools.islice((each for each in read_attempts(job) if not each.note), ATTEMPTS_MAX):
        lines += ["", f"item {attempt.item}", *redact_attempt(attempt).describe()]
    return "\n".join(map(Redactor(os.environ).redact, lines))


def _collect_state(client: ControlClient | None, findings: Sequence[Finding]) -> Iterator[tuple[str, object]]:
    system = {"meshwit": __version__, "python": sys.version, "system": platform.platform()}
    yield "about.json", system | {"facilities": view_capabilities(), "packages": _list_versions()}
    yield "findings.json", findings
    if client is not None:
        mesh = client.mesh()
        yield "mesh.json", msgspec.structs.replace(mesh, me=redact_peer(mesh.me))
        yield "peers.json", [redact_peer(peer) for peer in client.peers()]
        yield "jobs.json", [redact_job(job) for job in client.jobs()]


def _read_logs(folder: Path, names: Sequence[str]) -> Iterator[tuple[str, str]]:
    for name in names:
        with contextlib.suppress(OSError):  # Most logs do not exist, and a peer may be rotating one.
            yield name, (folder / name).read_text(encoding="utf-8", errors="replace")


def _redact_events(log: str, redactor: Redactor) -> str:
    events = []
    for line in log.split("\n"):
        with contextlib.suppress(msgspec.DecodeError):  # A line that was cut short cannot be checked.
            events.append(redactor.redact_json(msgspec.json.decode(line)))
    return msgspec.json.Encoder().encode_lines(events).decode()


def _list_versions() -> dict[str, str]:
    """Return the installed versions of meshwit's dependencies and extras."""
    versions = {}
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        for requirement in importlib.metadata.requires("meshwit") or ():
            name = re.split(r"[^\w.-]", requirement)[0]
            with contextlib.suppress(importlib.metadata.PackageNotFoundError):
                versions[name] = importlib.metadata.version(name)
    return versions


def write_bundle(path: Path, parts: Sequence[tuple[str, str]]) -> None:
    """Write the parts into a new zip file. Raises CommandError."""
    try:
        with zipfile.ZipFile(path, "x", zipfile.ZIP_DEFLATED) as bundle:
            for name, text in parts:
                bundle.writestr(name, text.encode(errors="replace"))
    except OSError as reason:
        raise CommandError(f"cannot write {path}: {reason.strerror}", code=ExitCode.FAILED) from None
