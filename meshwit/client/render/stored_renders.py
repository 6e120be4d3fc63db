"""Reads the renders that are stored as `renders/JOB.json` in a home. Their jobs do not record the frames' names."""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from meshwit.blob import Blob
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.render.frame_saving import redirect_frames
from meshwit.client.render.render_output import RenderOutput
from meshwit.client.render.render_report import summarize
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import sanitize
from meshwit.outcome import Outcome
from meshwit.plugins.blender.frame_files import unbundle_files
from meshwit.plugins.blender.render_work import FrameResult, OutputBaseline, RenderDetails, TypedBlobRef, Work


class _StoredRender(msgspec.Struct, frozen=True):
    """See `RenderDetails`."""

    work: Work
    numbers: list[int]
    scene: TypedBlobRef
    files: list[TypedBlobRef]


def save_stored_render(file: Path, outcome: Outcome, out: Path | None, *, as_json: bool) -> ExitCode:
    """Write the frames of a completed job to `out`, or else to the scene's output folder. Raises as `RenderOutput`."""
    output = RenderOutput(_read_details(file, out), file.stem)
    work, blobs = output.details.work, BlobStore(user_folder())
    shots: Sequence[Blob | None] = outcome.variables["shots"]
    for number, shot in zip(output.details.numbers, shots, strict=True):
        if shot is None:
            output.accept(FrameResult(number, error="it has no result"))
        else:
            output.accept(FrameResult(number, unbundle_files(shot, work.plan.folders[0], work.names[number], blobs)))
    output.encode_video()
    output.save_video_frames()
    summary = summarize(output, outcome.state)
    summary.show_results(as_json=as_json)
    if summary.problem:
        console.say(summary.problem)
    return summary.exit_code


def _read_details(file: Path, out: Path | None) -> RenderDetails:
    try:
        stored = msgspec.json.decode(file.read_bytes(), type=_StoredRender)
    except msgspec.MsgspecError as reason:
        raise CommandError(sanitize(f"{file} is damaged: {reason}"), code=ExitCode.FAILED) from None
    # The file was written at submission, so it tells which frames the user has edited since.
    details = RenderDetails(
        stored.work, stored.numbers, [stored.scene, *stored.files], baseline=OutputBaseline(file.stat().st_mtime_ns)
    )
    details = msgspec.structs.replace(details, reused=RenderOutput(details).store_waiting_frames(stored.numbers))
    if out is None:
        return details
    return redirect_frames(details, out)
