"""Lays out a run on the caller's own device, from the folder itself instead of from what other devices are sent.

It also decides whether a job's runs get such copies at all, from the listing and before anything is copied.
"""

import contextlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from meshwit.blob import size_text
from meshwit.programs.in_place.supervised_run import agree_on_place
from meshwit.programs.messages import RunRequest
from meshwit.system.file_copies import clone_file
from meshwit.workspace.copies.folder_copy import COPIED_BYTES_MAX, Workspace
from meshwit.workspace.copies.layers import FolderView, NotPortableError
from meshwit.workspace.copies.parent_folders import Lineage, describe_lineage
from meshwit.workspace.copies.placeholders import probe_leases
from meshwit.workspace.copies.snapshots import FolderSnapshot
from meshwit.workspace.entries import Entries
from meshwit.workspace.folder_listing import ENTRIES_MAX, SMALL_FILE_BYTES, UNASKED, Audience, FolderSurvey, is_evicted
from meshwit.workspace.paths import display_path, ignores_case, locate, remove_tree

WORTHWHILE_ENTRIES_MAX: Final = 10_000
WORTHWHILE_BYTES_MAX: Final = 250_000_000
"""Each slot needs a copy of its own, and one of either size takes it a second or more. The limits are higher unless
runs in place would work side by side."""
WORTHWHILE_OUTSIDE_MAX: Final = 2000
"""Entries outside the folder. Each run checks them all for changes, and few runs need any."""
_TOO_MANY: Final = "works in a folder that has too many files to copy"


class HomeCopy:
    """Keeps the listing of one job's folder.

    Attributes:
        differs_in_case: the folder ignores the case of names, and its copy does not.
    """

    def __init__(self) -> None:
        self.differs_in_case = self._lists_all = False
        self._job, self._number, self._refusal = "", -1, ""
        self._snapshot: FolderSnapshot | None = None
        self._lineage: Lineage = []
        self._judged: dict[int, Entries] = {}
        """The layers of the last run, by their identity. They are kept so that no others get the same."""

    def recall_refusal(self, request: RunRequest) -> str:
        """Return why an earlier run of the same job got no copy; empty if it did, or if there was none."""
        return self._refusal if request.job == self._job and not request.in_place else ""

    def lay_out(self, workspace: Workspace, folder: Path, request: RunRequest, secret: str = "") -> None:
        """Fill a workspace with a complete copy of the folder. Raises NotPortableError, OSError or ValueError.

        Args:
            secret: the job's, for its supervisor.
        """
        named, patterns, append_only = (
            list(map(os.fsdecode, paths)) for paths in (request.named, request.patterns, request.append_only)
        )
        used = [*named, *patterns]
        patterns = [pattern for pattern in patterns if not pattern.endswith(UNASKED)]  # placeholders will do here
        try:
            if request.job != self._job:
                self._begin_job(workspace, folder, request, secret, used)
            view = self._update(workspace, folder, request, used).view(named, patterns, append_only)
            self._judge_outside(view, workspace, folder, request)
            workspace.move_below(self._lineage, folder)
            workspace.lay_out([*(layer.entries for layer in view.layers), view.files], is_partial=view.is_partial)
        except NotPortableError as reason:
            # The runs of such a job are alike, so the next one would copy as much, and stop at the same file.
            if _works_side_by_side(request) or self._snapshot is None:
                self._job, self._snapshot, self._refusal = request.job, None, str(reason)
            raise

    def _judge_outside(self, view: FolderView, workspace: Workspace, folder: Path, request: RunRequest) -> None:
        """Raise NotPortableError if the files beside a run's outside paths should not be copied, as in `Downloads`."""
        layers = {id(layer.entries): layer.entries for layer in view.layers}
        if layers.keys() <= self._judged.keys():
            return
        survey = FolderSurvey()
        for path in (path for entries in layers.values() for path in entries if path.startswith(b"/")):
            with contextlib.suppress(OSError):
                survey.described[os.fsdecode(path)] = locate(folder, path).lstat()
        if _works_side_by_side(request) and len(survey.described) > WORTHWHILE_OUTSIDE_MAX:
            raise NotPortableError("uses a path outside the folder that has too many files beside it")
        if why := _judge_contents(survey, workspace, folder, request):
            raise NotPortableError(why)
        self._judged = layers

    def _begin_job(
        self, workspace: Workspace, folder: Path, request: RunRequest, secret: str, used: Iterable[str]
    ) -> None:
        self._job, self._snapshot, self._refusal, self._lists_all = "", None, "", False
        if (why := agree_on_place(request, secret)) is None:
            why = agree_on_place(request, secret, self._judge(workspace, folder, request, used))
        if why:
            self._snapshot = None
            raise NotPortableError(why)
        self._job = request.job

    def _judge(self, workspace: Workspace, folder: Path, request: RunRequest, used: Iterable[str]) -> str:
        """List the folder. Returns why it should not be copied, or an empty string. Raises OSError and ValueError."""
        entries_max = WORTHWHILE_ENTRIES_MAX if _works_side_by_side(request) else ENTRIES_MAX
        try:
            if len(os.listdir(folder)) > entries_max:  # this saves asking for the status of each
                return _TOO_MANY
            survey = self._update(workspace, folder, request, used).survey
        except NotPortableError as reason:
            return str(reason)
        if _works_side_by_side(request) and len(survey.sent) + len(survey.described) > entries_max:
            return _TOO_MANY
        return _judge_contents(survey, workspace, folder, request)

    def _update(self, workspace: Workspace, folder: Path, request: RunRequest, used: Iterable[str]) -> FolderSnapshot:
        """List the folder again if it has changed, or if a run uses a subfolder of which parts are missing.

        Each attempt would otherwise find only the next missing part, as of `node_modules`.
        """
        if self._snapshot is None or request.snapshot > self._number:
            self._snapshot = self._list(workspace, folder, request)
        tops = {path.partition("/")[0] for path in used if "/" in path}
        if not self._lists_all and _find_incomplete(self._snapshot.survey, tops, folder):
            self._lists_all = True
            self._snapshot = self._list(workspace, folder, request)
        if top := _find_incomplete(self._snapshot.survey, tops, folder):
            raise NotPortableError(
                f"works in {display_path(os.fsencode(top))}, a folder that has too many files to copy"
            )
        return self._snapshot

    def _list(self, workspace: Workspace, folder: Path, request: RunRequest) -> FolderSnapshot:
        has_guards = workspace.recording.links and workspace.recording.folders
        audience = Audience.HOME if has_guards and not request.is_final else Audience.HOME_UNGUARDED
        self._lineage = describe_lineage(folder, audience)
        snapshot = FolderSnapshot(folder, None, audience=audience, lists_all=self._lists_all)
        self._number = request.snapshot
        self.differs_in_case = ignores_case(folder) and not ignores_case(workspace.private)
        return snapshot


def _works_side_by_side(request: RunRequest) -> bool:
    """Commands that are each a job of their own take turns in place, as do runs without a supervisor."""
    return bool(request.supervisor_port) and not request.is_only_run


def _find_incomplete(survey: FolderSurvey, tops: set[str], folder: Path) -> str:
    """Return one of these subfolders that has further folders for which there was no room; empty if there is none."""
    for path in survey.guarded:
        top, _, below = path.partition("/")
        is_wanted = top in tops and below and "/." not in f"/{path}"
        # Hidden folders and environments always have guards, as have folders that no run can list.
        if is_wanted and not (folder / top / "pyvenv.cfg").exists() and os.access(folder / path, os.R_OK):
            return top
    return ""


def _judge_contents(survey: FolderSurvey, workspace: Workspace, folder: Path, request: RunRequest) -> str:
    """A placeholder with a lease is filled only if a run opens it. Without leases, each file is read or cloned."""
    files = {path: status for path, status in (survey.sent | survey.described).items() if stat.S_ISREG(status.st_mode)}
    limit = WORTHWHILE_BYTES_MAX if _works_side_by_side(request) else COPIED_BYTES_MAX
    for path in () if _works_side_by_side(request) else request.named:
        files.pop(os.fsdecode(path), None)
    if evicted := next((path for path, status in files.items() if is_evicted(status)), ""):
        return f"works beside {display_path(os.fsencode(evicted))}, which a copy would download from the cloud"
    if (size := sum(status.st_size for status in files.values())) <= limit or probe_leases(workspace.private):
        return ""
    small = sum(status.st_size for status in files.values() if status.st_size <= SMALL_FILE_BYTES)
    if small <= limit and _can_clone(
        locate(folder, max(files, key=lambda path: files[path].st_size)), workspace.private
    ):
        return ""
    return f"works in a folder that is too large to copy ({size_text(size)})"


def _can_clone(file: Path, private: Path) -> bool:
    try:
        with file.open("rb") as original:
            return clone_file(original.fileno(), private / "clone")
    except OSError:
        return False
    finally:
        remove_tree(private / "clone")
