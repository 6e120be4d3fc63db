"""Render a scene: choose its devices and Blender versions, then produce its frames."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.jobs.borrowing import NEEDS_PEER, show_plan
from meshwit.client.render.frame_jobs import earlier_renders, frames_of_job
from meshwit.client.render.frame_making import RenderRun, SceneChangedError, Work, state_of
from meshwit.client.render.scene_finding import find_scene
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.peer.control.api import PeerError
from meshwit.plugins.blender.frame_paths import RenderedFrames
from meshwit.plugins.blender.scene_archive import SHOWN_MAX
from meshwit.plugins.blender.scene_types import SceneSettingsValue
from meshwit.plugins.blender.version_choice import requirement


def render_scene(
    file: Path,
    settings: SceneSettingsValue,
    *,
    frames: list[int],
    again: list[int] | None,
    every: int = 1,
    cut: str = "",
    trust: bool = False,
    fast: bool = False,
    out: Path | None = None,
    unsaved: Path | None = None,
    ignore_missing: bool = False,
    queue: JobOptions = NO_OPTIONS,
    only_plan: bool = False,
) -> None:
    """Render a scene and save its frames. The arguments are the options of `meshwit render`. Raises CommandError.

    Args:
        frames: empty for those of the scene.
        again: frames to render even if they exist; None for all.
    """
    requested_at, asked = time.time(), settings
    try:
        with Executor() as executor:
            if executor.here and queue.is_scheduled:
                raise CommandError("only a peer can start a render later", "start it: meshwit up --background")
            if executor.here and queue.borrow:
                raise CommandError(*NEEDS_PEER)
            found = find_scene(
                executor, file, settings.scene, settings.camera, frames, ignore_missing=ignore_missing, unsaved=unsaved
            )
            plan = found.plan
            runs_scripts = trust and bool(plan.scripts)
            if plan.scripts and not trust:
                shown = ", ".join(plan.scripts[:SHOWN_MAX])
                console.say(f"Python code of the scene does not run without --trust: {shown}")
            if runs_scripts and queue.borrow:
                raise CommandError("lenders do not run the Python code of a scene", "leave out --trust or --borrow")
            if only_plan:
                show_plan(found.files, queue, "the paths of these files, baked simulations and the rendered frames")
                return
            if cut and plan.uncut:
                raise CommandError(f"the frames cannot be split: {plan.uncut}", "leave out --cut")
            versions = found.versions if fast else found.versions[:1]
            devices = found.devices_with(versions, own=runs_scripts)
            working, summary = found.availability(devices)
            console.say(summary + "; lenders join as they are found" * queue.borrow)
            exact = {"needs": plan.needs} if fast else {"blender": "{}.{}".format(*versions[0])}
            settings = msgspec.structs.replace(settings, scripts=runs_scripts, **exact)
            needed = requirement(versions, plan.needs)
            work = Work(
                found.source, settings, plan, str(file.absolute()), str(out.absolute()) if out else "",
                f"mine and ({needed})" if runs_scripts else needed, again, every, cut, working or len(devices),
            )  # fmt: skip
            work = _in_order(work, requested_at)
            if queue.is_scheduled and unsaved is None:
                work = _watching(work, found.files, requested_at, follows=bool(queue.after) and not queue.every)
            make = None if executor.here else partial(frames_of_job, work, queue=queue)
            by_frame = not executor.here and not runs_scripts  # code may change which caches a frame reads
            RenderRun(executor, work, partial(found.store, by_frame), make).run()
    except SceneChangedError as reason:
        console.say(f"{reason.message}; reading it again")
        render_scene(
            file,
            asked,
            frames=frames,
            again=again,
            every=every,
            cut=cut,
            trust=trust,
            fast=fast,
            out=out,
            ignore_missing=ignore_missing,
            queue=msgspec.structs.replace(queue, at="", after=""),
        )
    except PeerError as reason:
        raise CommandError(reason.message, reason.hint, ExitCode.FAILED) from None
    except OSError as reason:
        raise CommandError(f"{reason.filename or file}: {reason.strerror or reason}") from None
    except (ValueError, RuntimeError) as reason:
        raise CommandError(str(reason).replace("Render.Scene(path, ignoreMissing: true)", "--ignore-missing")) from None
    finally:
        if unsaved is not None:
            unsaved.unlink(missing_ok=True)


def _in_order(work: Work, requested_at: float) -> Work:
    """Rank a request after all that wrote to its folder, whatever their clocks, and name those that still run."""
    for job in earlier_renders(work):
        console.say(
            f"the earlier render {job} still writes to {work.folder}, but will not replace the frames of this one; "
            f"to stop it: meshwit cancel {job}"
        )
    return msgspec.structs.replace(work, order=max(requested_at, RenderedFrames(work.folder, "").latest_order + 0.001))


def _watching(work: Work, files: Sequence[Path], requested_at: float, *, follows: bool) -> Work:
    """Note the state of a scene's files. The job that it `follows` may already have changed them during reading."""
    watched = [str(path) for path in files]
    state = state_of(work.blend, watched)
    if follows and any(path.stat().st_mtime >= requested_at for path in files):
        state = ""
    return msgspec.structs.replace(work, watched=watched, watched_state=state, follows=follows)
