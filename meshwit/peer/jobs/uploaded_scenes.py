"""Renders a scene that a browser has uploaded. Only the uploaded files are sent, and the scene's scripts never run."""

import asyncio
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
from starlette.routing import BaseRoute

from meshwit.blob import Blob, BlobSource
from meshwit.lazy import lazy_module
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.display_text import one_line
from meshwit.model.job_options import NO_OPTIONS, TITLE_CHARS_MAX, JobOptions, parse_whole_number
from meshwit.model.number_ranges import parse_number_ranges
from meshwit.outcome import TaskFault
from meshwit.peer.control.api import JobsApi, PeerError, Submission
from meshwit.peer.control.browser.grants import SUBMITTING
from meshwit.peer.control.browser.link_jobs import STARTING_RENDER
from meshwit.peer.control.browser.uploads import BrowserUploads, upload_folder, uploaded_files
from meshwit.peer.control.job_messages import OpenStream
from meshwit.peer.control.job_views import TypedOptions
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.plugins.blender.frame_lists import frame_labels
from meshwit.plugins.blender.render_script import build_script
from meshwit.plugins.blender.render_work import RenderDetails, Work, refer_to
from meshwit.plugins.blender.scene_types import ScenePlanValue, SceneSettingsValue
from meshwit.plugins.blender.types import BLEND_MEDIA_TYPE, check_blend_file

if TYPE_CHECKING:
    from meshwit.plugins.blender import scene_archive
else:
    scene_archive = lazy_module("meshwit.plugins.blender.scene_archive")

FRAMES_MAX: Final = 10_000
PERCENT_MAX: Final = 1000
KEEP_S: Final = 7 * 86_400.0


class UploadedScene(msgspec.Struct, frozen=True):
    """A `.blend` file by its path in an upload. `frames` are written as `10-50,80`; empty for the scene's.

    `typed_percent` replaces `percent`, unless it is empty.
    """

    upload: str
    path: str
    frames: str = ""
    percent: Annotated[int, msgspec.Meta(ge=1, le=PERCENT_MAX)] = 100
    typed_percent: str = ""
    queue: JobOptions = NO_OPTIONS
    typed: TypedOptions = TypedOptions()
    guest: Annotated[str, msgspec.Meta(max_length=64)] = ""
    full_access: bool = False


def upload_routes(jobs: JobsApi, store: BlobSource) -> list[BaseRoute]:
    """The routes for uploading files and rendering them."""
    receive = BrowserUploads().receive
    return [
        DescribedRoute(
            "/v1/uploads/{upload}",
            receive,
            "PUT",
            form=bytes,
            action=receive,
            queries={"path": "string"},
            grant=SUBMITTING,
        ),
        post_route(
            "render", UploadedScene, render_upload, lambda asked: render_upload(jobs, store, asked), STARTING_RENDER
        ),
    ]


async def render_upload(jobs: JobsApi, store: BlobSource, asked: UploadedScene) -> str:
    """Start to render an uploaded scene, delete the upload, and return the job's id."""
    folder, name = upload_folder(asked.upload, asked.guest), one_line(asked.path.rpartition("/")[2], TITLE_CHARS_MAX)
    try:
        queue, percent = asked.typed.apply_to(asked.queue), _read_percent(asked)
        wanted = parse_number_ranges(asked.frames, "frame")[: FRAMES_MAX + 1]
        scene = await asyncio.to_thread(_pack, folder, asked.path, store)
    except (OSError, ValueError) as reason:
        raise PeerError(str(reason)) from None
    plan = await _plan(jobs, scene, wanted)
    if len(plan.frames) > FRAMES_MAX:
        raise PeerError(f"at most {FRAMES_MAX:,} frames can be rendered from the browser", "choose a range of frames")
    if missing := ", ".join(Path(each).name for each in plan.missing[:5]):
        raise PeerError(
            f"{name} uses files that were not uploaded: {missing}", "upload its folder, or pack them into it"
        )
    is_video = bool(plan.film) and plan.frames == list(range(plan.frames[0], plan.frames[-1] + 1))
    settings = SceneSettingsValue(percent=percent, needs=plan.needs)
    work = Work(
        source=scene.hash,
        settings=settings,
        plan=plan if is_video else msgspec.structs.replace(plan, film=""),
        blend=name,
        out=".",
        requires="",
        again=None,
        every=1,
        cut="",
        devices=1,
    )
    details = await asyncio.to_thread(
        store.put, msgspec.msgpack.encode(RenderDetails(work, plan.frames, [refer_to(scene)]))
    )
    submission = Submission(
        text=build_script(bake=bool(plan.unbaked), video=is_video),
        filename=name,
        job="Render",
        roots=(),
        arguments=[scene, [], plan.frames, settings, "", frame_labels(plan, plan.frames)],
        guest=asked.guest,
        full_access=asked.full_access,
        keep_s=KEEP_S,
        queue=msgspec.structs.replace(queue, title=queue.title or name),
        zone=asked.typed.zone,
        delivery=DeliveryTerms(JobKind.RENDER, details=(details.hash, details.size), may_expire=True),
    )
    run = await jobs.submit(submission, lambda _: None)
    run.detach()
    await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
    return run.id


def _read_percent(asked: UploadedScene) -> int:
    percent = parse_whole_number(asked.typed_percent, "size") if asked.typed_percent.strip() else asked.percent
    if not 1 <= percent <= PERCENT_MAX:
        raise ValueError(f"a size is between 1 and {PERCENT_MAX} percent, not {percent}")
    return percent


def _pack(folder: Path, path: str, store: BlobSource) -> Blob:
    files = uploaded_files(folder.resolve())
    if path not in files:
        raise ValueError(f"{path} was not uploaded")
    check_blend_file(files[path], path)
    with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
        scene_archive.write_archive([files[path], *files.values()], archive := Path(scratch, "scene.zip"))
        return store.put_file(archive, BLEND_MEDIA_TYPE, files[path].name)


async def _plan(jobs: JobsApi, scene: Blob, frames: list[int]) -> ScenePlanValue:
    outcomes: list[tuple[int, Any]] = []
    stream = jobs.open_stream(OpenStream(activity="Render.Plan", arguments=3), outcomes.extend, lambda _: None)
    stream.append([(scene, "", frames)])
    stream.close()
    reason = await stream.ended()
    if outcomes and isinstance(plan := outcomes[0][1], ScenePlanValue):
        return plan
    faults = [each.message for _, each in outcomes if isinstance(each, TaskFault)]
    raise PeerError(f"the scene cannot be read: {next(iter(faults), reason)}")
