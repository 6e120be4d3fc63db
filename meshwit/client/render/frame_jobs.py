"""Render frames as a mesh job that outlives the command, the terminal and the artist's device.

Delivery details are kept in a file until all frames are saved. When the device returns, its peer runs `meshwit
render` without a scene to resume all such jobs.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.client import console, session
from meshwit.client.errors import CommandError
from meshwit.client.executor.executor import Executor
from meshwit.client.jobs.job_placement import JobRequest, attach_on_mesh
from meshwit.client.mesh import MeshJob, running_peer, submit_request
from meshwit.client.render.arriving_frames import arriving_frames
from meshwit.client.render.frame_making import Calls, RenderRun, SceneChangedError, Work
from meshwit.client.render.frame_saving import FrameDeliveryError
from meshwit.model.display_text import one_line
from meshwit.model.job_options import NO_OPTIONS, TITLE_CHARS_MAX, JobOptions
from meshwit.model.parameters import named_job
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.runtime_file import home_folder, write_private
from meshwit.peer.jobs.awaited_frames import ENDED_FOLDER, FOLDER
from meshwit.peer.trust.file_lock import FileLock
from meshwit.plugins.blender.frame_lists import frame_labels
from meshwit.plugins.blender.stored_scenes import StoredScene
from meshwit.system.shared_files import remove_file

SCRIPT: Final = """
Job:Render(
    Blob:scene, BlobCollection:files, IntCollection:frames, SceneSettings:settings, String:needed,
    String:frameLabels
)
{
    BlobCollection:shots = Grid.ForEach(frame in frames, ProcessingOptions(Requires: needed, OnError: "Skip"))
        => Render.SceneShot(scene, frame, settings, files);
}
"""
SCRIPT_WITH_CACHES: Final = """
Job:Render(
    Blob:scene, BlobCollection:files, MapCollection:frames, SceneSettings:settings, String:needed,
    String:frameLabels
)
{
    BlobCollection:shots = Grid.ForEach(each in frames, ProcessingOptions(Requires: needed, OnError: "Skip"))
        => Render.SceneShot(scene, each.Frame, settings, files + each.Caches);
}
"""
"""Variant that gives each frame its part of the caches."""
SCRIPT_OF_PARTS: Final = """
Job:Render(
    Blob:scene, BlobCollection:files, IntCollection:frames, SceneSettings:settings, String:needed,
    String:frameLabels, Int:count, Bool:samples
)
{
    BlobCollection:shots = [];
    Parallel.ForEach(frame in frames)
    {
        ProcessingOptions:options = ProcessingOptions(Requires: needed, OnError: "Skip");
        BlobCollection:parts = Grid.ForEach(part in Int.Range(0, count), options)
            => Render.ScenePart(scene, frame, part, count, settings, files, samples);
        BlobCollection:shot = Grid.ForEach(whole in [frame], options)
            => Render.ShotOfParts(scene, whole, parts, settings, files, samples);
        shots = shots + shot;
    }
}
"""
"""Variant that splits frames across devices."""
KEEP_S: Final = 30 * 86_400.0
"""How long the device may stay offline."""
FIND_S: Final = 120.0
"""Time for a newly started peer to learn the mesh's jobs."""
LOOK_EVERY_S: Final = 2.0


class PendingRenderJob(msgspec.Struct, frozen=True):
    """A job whose frames are awaited.

    Attributes:
        numbers: its frames, in the order of its items.
        scene, files: hash, size and media type of each.
        resumed_items: the items that are rendered again, if the job was resumed after it had ended.
    """

    id: str
    work: Work
    numbers: list[int]
    scene: tuple[str, int, str]
    files: list[tuple[str, int, str]]
    resumed_items: list[int] | None = None


def frames_of_job(work: Work, stored: StoredScene, numbers: Sequence[int], queue: JobOptions = NO_OPTIONS) -> Calls:
    """Render frames as a mesh job, cancelling it if interrupted. Raises CommandError."""
    script, files, frames, more = SCRIPT, stored.files, list[Any](numbers), list[Any]()
    if work.cut:
        script, files, more = SCRIPT_OF_PARTS, stored.files_for_cut(numbers), [work.parts, work.cut == "samples"]
    elif stored.caches:
        caches = stored.caches_for(numbers)
        script = SCRIPT_WITH_CACHES
        frames = [{"Frame": number, "Caches": each} for number, each in zip(numbers, caches, strict=True)]
    program = session.compile(script, Path(work.blend).name)
    checked = named_job(program, None)
    given = [
        stored.scene,
        files,
        frames,
        work.settings,
        work.requires,
        "" if work.cut else frame_labels(work.plan, numbers),
        *more,
    ]
    queue = msgspec.structs.replace(queue, title=queue.title or one_line(Path(work.blend).name, TITLE_CHARS_MAX))
    job = submit_request(JobRequest(program, checked, given, options={"keep_s": KEEP_S, "queue": queue}))
    refs = [(each.hash, each.size, each.media_type) for each in (stored.scene, *stored.files)]
    kept = home_folder() / FOLDER / f"{job.id}.json"
    lock = None
    try:
        write_private(kept, msgspec.json.encode(PendingRenderJob(job.id, work, list(numbers), refs[0], refs[1:])))
        lock = FileLock.take(kept)
        if not console.is_captured():
            _outlive_terminal()
        yield from arriving_frames(job, work, numbers)
    except BaseException:
        job.cancel()
        raise
    finally:
        _forget(kept, lock)


def resume_renders() -> None:
    """Deliver the frames of all jobs whose commands have exited."""
    for kept in sorted((home_folder() / FOLDER).glob("*.json")):
        lock = FileLock.take(kept)
        if lock is None:  # its command is still running
            continue
        try:
            job = msgspec.json.decode(kept.read_bytes(), type=PendingRenderJob)
        except msgspec.MsgspecError:  # the disk was full, or another version wrote it
            _forget(kept, lock)
            continue
        blobs = BlobStore(user_folder())
        stored = StoredScene(blobs.bind(*job.scene), [blobs.bind(*each) for each in job.files])
        try:
            with Executor() as executor:
                work, numbers = _remaining(job)
                RenderRun(executor, work, partial(_same, stored), partial(_followed, job), numbers).run()
        except (FrameDeliveryError, PeerError) as reason:
            console.say(f"{job.work.blend}: {reason}")
            if time.time() - kept.stat().st_mtime < KEEP_S:  # the next start tries again
                lock.release()
                continue
        except SceneChangedError as reason:  # only the command knew how to read the scene again
            console.say(f"{job.work.blend}: {reason}")
            with contextlib.suppress(PeerError):
                running_peer().cancel_job(job.id)
        except (CommandError, OSError) as reason:  # the job has ended without some of them
            console.say(f"{job.work.blend}: {reason}")
        _forget(kept, lock)


def earlier_renders(work: Work) -> list[str]:
    """The ids of this device's unfinished jobs that write some of the same files."""
    names, found = set(work.plan.names), []
    for kept in sorted((home_folder() / FOLDER).glob("*.json")):
        with contextlib.suppress(OSError, ValueError, msgspec.MsgspecError):
            job = msgspec.json.decode(kept.read_bytes(), type=PendingRenderJob)
            if job.work.folder == work.folder and not names.isdisjoint(job.work.plan.names):
                found.append(job.id)
    return found


def _remaining(job: PendingRenderJob) -> tuple[Work, list[int] | None]:
    """The work and the frames for a `RenderRun`. A resumed job must leave its other frames alone."""
    if job.resumed_items is None:
        return job.work, job.numbers
    again = [] if job.work.cut else [number for item, number in enumerate(job.numbers) if item in job.resumed_items]
    return msgspec.structs.replace(job.work, again=again, watched=[], follows=False), None


def _same(stored: StoredScene) -> StoredScene:
    return stored


def _followed(kept: PendingRenderJob, _stored: StoredScene, numbers: Sequence[int]) -> Calls:
    """The frames of a job that another command has started."""
    peer = running_peer()
    until = time.monotonic() + FIND_S
    while True:
        try:
            job = MeshJob(partial(attach_on_mesh, peer, kept.id))
            break
        except PeerError:
            if time.monotonic() > until:
                raise
            time.sleep(LOOK_EVERY_S)
    wanted = set(numbers)
    yield from (frame for frame in arriving_frames(job, kept.work, kept.numbers) if frame[0] in wanted)


def _forget(kept: Path, lock: FileLock | None) -> None:
    if lock is not None:
        lock.release()
    ended = kept.parent.with_name(ENDED_FOLDER)
    with contextlib.suppress(OSError):
        write_private(ended / kept.name, kept.read_bytes())
        for file in ended.iterdir():
            if time.time() - file.stat().st_mtime > KEEP_S:
                remove_file(file)
    remove_file(kept)


def _outlive_terminal() -> None:
    """Continue without output if the terminal closes."""

    def silence(*_: object) -> None:
        nothing = os.open(os.devnull, os.O_RDWR)
        for stream in (0, 1, 2):
            os.dup2(nothing, stream)

    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, silence)
