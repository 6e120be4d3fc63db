"""Renders a scene: in this process, as a job that the command follows, or as one that it leaves to the mesh."""

import json
import os
import secrets
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.sending_ahead import await_standby
from meshwit.client.errors import CommandError
from meshwit.client.executor.executor import Executor
from meshwit.client.jobs.borrowing_consent import NEEDS_PEER, show_plan
from meshwit.client.jobs.job_placement import detach_on_mesh
from meshwit.client.mesh import no_peer_error, running_peer
from meshwit.client.render.followed_renders import follow_render
from meshwit.client.render.frame_jobs import build_request
from meshwit.client.render.frame_saving import rank_last
from meshwit.client.render.local_rendering import make_frames
from meshwit.client.render.related_jobs import find_awaited, find_overlapping, may_change
from meshwit.client.render.render_output import RenderOutput
from meshwit.client.render.render_report import RenderProgress, RenderSummary, summarize
from meshwit.client.render.scene_inputs import FoundScene
from meshwit.client.render.scene_reading import (
    plan_work,
    read_scene,
    report_scene_errors,
    store_empty_scene,
    store_inputs,
)
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import JobOptions
from meshwit.outcome import JobState
from meshwit.peer.control.views import JobView
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs, parse_timeout
from meshwit.plugins.blender.render_work import RenderDetails, RenderRequest, Work
from meshwit.plugins.blender.stored_scenes import StoredScene
from meshwit.reporting.closing_line import JobTime

SCENE_VARIABLES: Final = "BLENDER_OCIO", "OCIO", "MESHWIT_BLENDER"
"""Those that affect how a scene is read."""


def render_scene(request: RenderRequest, unsaved: Path | None, *, as_json: bool) -> RenderSummary | str:
    """Render a scene; or return the id of a job that continues without this command. Raises CommandError.

    Args:
        unsaved: see `find_scene`.
    """
    requested_at, queue = time.time(), request.queue
    with report_scene_errors(request.blend), Executor() as executor:
        peer = None if executor.here else running_peer()
        _check_options(queue, peer)
        awaited = find_awaited(peer, queue.after) if peer and queue.after else []
        found = read_scene(executor, request, unsaved)
        work = rank_last(plan_work(request, found, requested_at), requested_at)
        for job in find_overlapping(peer, work) if peer else ():
            console.say(
                f"the earlier render {job} still writes to {work.folder}, but will not replace the frames of this one; "
                f"to stop it: meshwit cancel {job}"
            )
        if peer and queue.is_unattended:
            return _detach(peer, request, work, found, () if unsaved else awaited)
        details, stored = store_inputs(work, found, is_local=peer is None)
        progress, began = RenderProgress(shows_files=not as_json), time.monotonic()
        if peer and (details.numbers or queue.on_end):
            summary = follow_render(build_request(details, stored, queue), details, progress)
        else:
            summary = _render_with_calls(executor, details, stored, queue, progress)
    if summary.total and not summary.problem:
        summary.show_closing(JobTime.from_account(time.monotonic() - began, summary.times))
    return summary


def show_sent_files(request: RenderRequest, unsaved: Path | None, *, as_json: bool) -> None:
    """List the files that a render would send. Raises CommandError."""
    with report_scene_errors(request.blend), Executor() as executor:
        files = read_scene(executor, request, unsaved).files
    if as_json:
        console.show(json.dumps({"files": list(map(str, files))}))
    else:
        show_plan(files, request.queue, "the paths of these files, baked simulations and the rendered frames")


def _check_options(queue: JobOptions, peer: ControlClient | None) -> None:
    queue.check()
    parse_needs(msgspec.structs.replace(queue, requires=""))
    timeout_s = parse_timeout(queue)
    if peer is not None:
        return
    if queue.is_scheduled:
        raise CommandError("only a peer can start a render later", "start it: meshwit up --background")
    if queue.borrow:
        raise CommandError(*NEEDS_PEER)
    if queue.detach or queue.on_end or timeout_s:
        raise CommandError("--detach, --on-end and --timeout need a peer", "start it: meshwit up --background")


def _detach(
    peer: ControlClient, request: RenderRequest, work: Work, found: FoundScene, awaited: Sequence[JobView]
) -> str:
    writer = next((job for job in awaited if request.ignore_missing or may_change(peer, job, found.files)), None)
    if writer is None:
        details, stored = store_inputs(work, found)
        details = msgspec.structs.replace(details, awaited=[job.id for job in awaited])
    else:
        variables = {name: os.environ.get(name) for name in SCENE_VARIABLES}
        deferred = msgspec.structs.replace(request, queue=msgspec.structs.replace(request.queue, on_end=""))
        details, stored = RenderDetails(work, deferred=deferred, variables=variables), store_empty_scene()
        RenderOutput(details).announce_replaced(list(work.names))
    if (job := detach_on_mesh(build_request(details, stored, request.queue))) is None:
        raise no_peer_error()
    if writer is not None:
        reason = f"{sanitize(writer.label)} may change the scene, so it is read when the render starts"
        console.say(f"{reason}: that happens only while this device is on")
        return job
    try:
        await_standby(peer, job, console.say)
    except KeyboardInterrupt:
        console.say("the scene is still being sent: keep this device on")
    return job


def _render_with_calls(
    executor: Executor, details: RenderDetails, stored: StoredScene, queue: JobOptions, progress: RenderProgress
) -> RenderSummary:
    needs, output = parse_needs(queue) or StreamNeeds(), RenderOutput(details, secrets.token_hex(5))
    executor = executor.options(requires=details.work.requires, retries=needs.retries, **needs.resources.keywords())
    if progress.follow(output, make_frames(executor, details.work, stored, details.numbers), executor):
        return summarize(output, JobState.COMPLETED)
    executor.cancel()
    return summarize(output, JobState.FAILED)
