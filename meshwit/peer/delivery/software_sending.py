"""Stores the software of a job for its standbys: what it names, and what its first runs use. Adapter.

Create its objects only on a device with file views.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from meshwit.lazy import lazy_module
from meshwit.model.delivery import NamedProgram
from meshwit.peer.engine import JobEngine
from meshwit.workspace.ahead.change_sets import ChangeSet, SoftwareManifest
from meshwit.workspace.ahead.manifest import find_room, list_blobs, load_manifest, store_manifest
from meshwit.workspace.entries import StoredContent

_served_views = lazy_module("meshwit.peer.jobs.caller_access.served_views")  # these two exist only on Linux
_sent_software = lazy_module("meshwit.workspace.file_view.sent_software")


class SoftwareSending:
    """Collects the software of one job. Its methods block, and raise OSError and ValueError.

    Args:
        base: the manifest of the job's folder.
        private: folders that are never sent.
    """

    def __init__(
        self,
        engine: JobEngine,
        base: StoredContent,
        programs: Sequence[NamedProgram],
        variables: Mapping[str, str],
        private: Sequence[Path],
    ) -> None:
        manifest, room = load_manifest(base, engine.blobs), find_room(engine.blobs.folder, has_standby=True)
        exported = _sent_software.ExportedFiles(manifest.folder, variables, private)
        self._survey = _sent_software.SoftwareSurvey(manifest, exported, engine.blobs, room)
        self._engine, self._folder, self._programs, self._variables = engine, manifest.folder, programs, variables

    @property
    def unsent(self) -> str:
        """Which named or used file did not fit into the sets so far; empty if all did."""
        return str(self._survey.unsent)

    def take(self, trace: Path | None) -> ChangeSet:
        """Return a set with the files that earlier ones lack."""
        profile = _served_views.describe_caller(self._engine.me, self._folder, self._variables)
        files = [profile.shell, *(program.file for program in self._programs if program.file)]
        entries, read_only = self._survey.take(trace, self._variables, files)
        encoded = msgspec.msgpack.encode(msgspec.structs.replace(profile, variables={}))
        software = SoftwareManifest(entries, read_only, str(self._engine.capabilities["arch"]), encoded)
        return ChangeSet(software=store_manifest(software, self._engine.blobs), inputs=list_blobs(entries))

    def list_traced(self, trace: Path, size: int) -> set[bytes] | None:
        """Return `SentSoftware.traced` for the first bytes of a trace."""
        if (read := _sent_software.list_traced_reads(trace, size)) is None:
            return None
        return {program.word for program in self._programs if os.path.realpath(program.file) in read}
