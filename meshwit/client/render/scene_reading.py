"""Reads the scene of a request, chooses its devices and Blender versions, and stores what they need."""

import contextlib
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import msgspec

from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.render.render_output import RenderOutput
from meshwit.client.render.scene_inputs import FoundScene, find_scene, join_requirements
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.peer.control.api import PeerError
from meshwit.plugins.blender.installations import close_blender
from meshwit.plugins.blender.render_work import RenderDetails, RenderRequest, Work, refer_to
from meshwit.plugins.blender.scene_archive import SHOWN_MAX
from meshwit.plugins.blender.stored_scenes import StoredScene
from meshwit.plugins.blender.version_choice import requirement


@contextlib.contextmanager
def report_scene_errors(blend: str) -> Iterator[None]:
    """Turn the errors of reading and rendering a scene into CommandError."""
    try:
        yield
    except PeerError as reason:
        raise CommandError(reason.message, reason.hint, ExitCode.FAILED) from None
    except OSError as reason:
        raise CommandError(f"{reason.filename or blend}: {reason.strerror or reason}") from None
    except (ValueError, RuntimeError) as reason:
        raise CommandError(str(reason).replace("Render.Scene(path, ignoreMissing: true)", "--ignore-missing")) from None


def read_scene(executor: Executor, request: RenderRequest, unsaved: Path | None = None) -> FoundScene:
    """Find a scene and its files, and check that its Python code may run. Raises as `find_scene`."""
    found = find_scene(executor, request, unsaved)
    if found.plan.scripts and not request.trust:
        shown = ", ".join(found.plan.scripts[:SHOWN_MAX])
        console.say(f"Python code of the scene does not run without --trust: {shown}")
    elif found.plan.scripts and request.queue.borrow:
        raise CommandError("lenders do not run the Python code of a scene", "leave out --trust or --borrow")
    return found


def plan_work(request: RenderRequest, found: FoundScene, order: float) -> Work:
    """Choose the devices, and name them. Raises CommandError."""
    plan = found.plan
    if request.cut and plan.uncut:
        raise CommandError(f"the frames cannot be split: {plan.uncut}", "leave out --cut")
    steps = {after - before for before, after in pairwise(plan.frames[:: request.every])} or {1}
    if plan.film and (len(steps) > 1 or min(steps) < 1):
        raise CommandError("the frames of a video must be evenly spaced", "for example, --frames 10-50 --frame-step 2")
    runs_scripts = request.trust and bool(plan.scripts)
    versions = found.versions if request.fast else found.versions[:1]
    devices = found.devices_with(versions, own=runs_scripts)
    working, summary = found.availability(devices)
    console.say(summary + "; lenders join as they are found" * request.queue.borrow)
    exact = {"needs": plan.needs} if request.fast else {"blender": "{}.{}".format(*versions[0])}
    return Work(
        source=found.source,
        settings=msgspec.structs.replace(request.settings, scripts=runs_scripts, **exact),
        plan=plan,
        blend=request.blend,
        out=request.out,
        requires=join_requirements("mine" * runs_scripts, requirement(versions, plan.needs), request.queue.requires),
        again=request.again,
        every=request.every,
        cut=request.cut,
        devices=working or len(devices),
        order=order,
    )


def store_inputs(work: Work, found: FoundScene, *, is_local: bool = False) -> tuple[RenderDetails, StoredScene]:
    """Choose the frames to render, and store the scene unless there is nothing to do."""
    details = RenderOutput(RenderDetails(work)).plan()
    by_frame = not is_local and not work.settings.scripts  # code may change which caches a frame reads
    stored = found.store(by_frame) if details.numbers or details.reused else store_empty_scene()
    close_blender()  # idle, but holding a scene in memory
    return msgspec.structs.replace(details, scene=list(map(refer_to, (stored.scene, *stored.files)))), stored


def store_empty_scene() -> StoredScene:
    """The scene of a job without frames."""
    return StoredScene(BlobStore(user_folder()).put(b""), [])
