"""Reads the reports of a map's first calls, and compares their files with those that were sent ahead. Adapter."""

import contextlib
import glob
import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from meshwit.lazy import lazy_module
from meshwit.model.delivery import NamedProgram
from meshwit.peer.delivery.map_readiness import FirstCalls
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.ahead.manifest import FolderManifest
from meshwit.workspace.entries import EntryKind
from meshwit.workspace.file_view.call_protocol import CallReport
from meshwit.workspace.paths import parents

_exports = lazy_module("meshwit.workspace.file_view.exports")  # it exists only on Linux


def locate_reports(setup: FolderSetup) -> Path:
    """Return the file for `CallerContext.report`."""
    return setup.log.with_name(f"calls-{setup.epoch}")


class ReportReader:
    """Follows the reports of one term. It blocks. The `programs` are sent, and so count as named."""

    def __init__(self, setup: FolderSetup, manifest: FolderManifest, programs: Iterable[NamedProgram]) -> None:
        self._file, self._folder = locate_reports(setup), manifest.folder
        files = (os.path.realpath(program.file).removeprefix(manifest.folder + b"/") for program in programs)
        self._named = {*manifest.named, *map(glob.escape, files)}
        self._listed = {path for path, entry in manifest.entries.items() if entry.kind is not EntryKind.OMITTED}
        self._omitted = manifest.entries.keys() - self._listed
        self._exported = _exports.ExportedFiles(manifest.folder, setup.variables, ()) if setup.trace else None
        self._size, self._first = 0, FirstCalls()

    def read(self) -> FirstCalls:
        """Return what is known so far, except about the software."""
        with contextlib.suppress(OSError, msgspec.MsgspecError):  # there is no report yet, or only half of one
            if self._file.stat().st_size != self._size:
                data = self._file.read_bytes()
                self._first = self._compare(msgspec.json.Decoder(CallReport).decode_lines(data))
                self._size = len(data)
        return self._first

    def _compare(self, reports: list[CallReport]) -> FirstCalls:
        located = {path: os.path.join(self._folder, path) for report in reports for path in report.read}
        files = {path for path, file in located.items() if os.path.isfile(file)}
        unlisted = files - self._listed
        private = {path for path in unlisted if self._exported and self._exported.is_private(located[path])}
        unnamed = {path for path in files if self._named.isdisjoint(map(glob.escape, (*parents(path), path)))}
        # Naming a folder does not send the hidden files in it.
        unnamed |= {path for path in unlisted if not self._omitted.isdisjoint((*parents(path), path))}
        for report in reports:
            report.read = [path for path in report.read if path in unnamed]
        return FirstCalls(reports, frozenset(unlisted & unnamed), frozenset(private))
