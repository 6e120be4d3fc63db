"""Lays out a run on the caller's own device, from the folder itself instead of from what other devices are sent."""

from __future__ import annotations

import os
from pathlib import Path

from meshwit.programs.messages import RunRequest
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.copies.parent_folders import Lineage, describe_lineage
from meshwit.workspace.copies.snapshots import FolderSnapshot, NotPortableError
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.paths import ignores_case


class HomeCopy:
    """Keeps the listing of one job's folder.

    Attributes:
        differs_in_case: the folder ignores the case of names, and its copy does not.
    """

    def __init__(self) -> None:
        self.differs_in_case = False
        self._job, self._number, self._refusal = "", -1, ""
        self._snapshot: FolderSnapshot | None = None
        self._lineage: Lineage = []

    def lay_out(self, workspace: Workspace, folder: Path, request: RunRequest) -> None:
        """Fill a workspace with a complete copy of the folder. Raises NotPortableError, OSError or ValueError."""
        if request.job != self._job or (request.snapshot > self._number and not self._refusal):
            self._list(workspace, folder, request)
        if self._snapshot is None:
            raise NotPortableError(self._refusal)
        named, patterns, append_only = (
            list(map(os.fsdecode, paths)) for paths in (request.named, request.patterns, request.append_only)
        )
        view = self._snapshot.view(named, patterns, append_only)
        workspace.move_below(self._lineage, folder)
        workspace.lay_out([*(layer.entries for layer in view.layers), view.files], is_partial=view.is_partial)

    def _list(self, workspace: Workspace, folder: Path, request: RunRequest) -> None:
        has_guards = workspace.recording.links and workspace.recording.folders
        audience = Audience.HOME if has_guards and not request.is_final else Audience.HOME_UNGUARDED
        self._snapshot, self._refusal, self._job = None, "", ""
        try:
            self._lineage = describe_lineage(folder, audience)
            self._snapshot = FolderSnapshot(folder, None, audience=audience)
        except NotPortableError as reason:
            self._refusal = str(reason)
        self._job, self._number = request.job, request.snapshot
        self.differs_in_case = ignores_case(folder) and not ignores_case(workspace.private)
