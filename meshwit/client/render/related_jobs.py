"""How a render relates to other jobs: those that write the same frames, and the one that it waits for."""

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from meshwit.client import session
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.lang.check.job_analysis import names_used
from meshwit.lang.diagnostics import ScriptError
from meshwit.model.delivery import JobKind
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import SCHEDULED, UNFINISHED, JobView
from meshwit.peer.protocol.job_script import JobScript
from meshwit.plugins.blender.render_work import RenderDetails, Work


def list_pending_renders(peer: ControlClient) -> list[JobView]:
    """This device's renders whose frames have not all arrived. Raises PeerError."""
    me = peer.mesh().me.id
    renders = (view for view in peer.jobs() if view.kind == JobKind.RENDER and view.submitter_id == me)
    return [view for view in renders if view.state in UNFINISHED or view.undelivered]


def find_overlapping(peer: ControlClient, work: Work) -> Iterator[str]:
    """The ids of this device's unfinished renders that write some of the same files. Raises PeerError."""
    names = set(work.plan.names)
    for view in list_pending_renders(peer):
        with contextlib.suppress(PeerError):
            other = RecordedJob(peer, view.id).read_details(RenderDetails).work
            if view.state in UNFINISHED and other.folder == work.folder and not names.isdisjoint(other.plan.names):
                yield view.id


def find_awaited(peer: ControlClient, name: str) -> list[JobView]:
    """The jobs that `--after` may name, as far as they can still write files. Raises PeerError."""
    return [view for view in peer.jobs_like(name) if view.state in UNFINISHED or view.undelivered]


def may_change(peer: ControlClient, view: JobView, files: Sequence[Path]) -> bool:
    """False only if neither a job nor one that it waits for can change a scene with these files."""
    try:
        if view.kind == JobKind.RENDER:
            return _may_render_change(peer, view, files)
        if view.program or view.kind not in ("", JobKind.SCRIPT) or _waits_for_job(view):
            return True
        script = peer.call(f"jobs/{view.id}/script", JobScript)
        program = session.compile(script.text, script.filename)
        used = filter(None, map(program.offer.activities.get, names_used(program, script.job)))
        return any(activity.effect or activity.runs_program for activity in used)
    except PeerError, ScriptError, LookupError, ValueError:
        return True


def _may_render_change(peer: ControlClient, view: JobView, files: Sequence[Path]) -> bool:
    details = RecordedJob(peer, view.id).read_details(RenderDetails)
    folders = {folder.resolve() for folder in details.work.places.list_folders()}
    if details.deferred or any(file.suffix != ".blend" and folders & {*file.resolve().parents} for file in files):
        return True
    earlier = (job for name in details.awaited for job in find_awaited(peer, name))
    return any(may_change(peer, job, files) for job in earlier)


def _waits_for_job(view: JobView) -> bool:
    return view.state == SCHEDULED and not view.waiting.startswith("until ")
