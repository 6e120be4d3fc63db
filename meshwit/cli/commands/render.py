"""`meshwit render`: render a Blender scene on all devices and save frames to its output path."""

import json
from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option, Without
from meshwit.cli.job_names import reattach_hints
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.cli.option_values import read_ranges
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.borrowing_consent import confirm_borrowing
from meshwit.client.render.followed_renders import collect_renders
from meshwit.client.render.package_setup import set_up_blender
from meshwit.client.render.render_report import RenderProgress, RenderSummary
from meshwit.client.render.scene_reading import report_scene_errors
from meshwit.client.render.scene_rendering import render_scene, show_sent_files
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.plugins.blender.render_work import CUTS, RenderRequest
from meshwit.plugins.blender.scene_types import SceneSettingsValue

app = CommandLine()


@app.command(
    headings={
        "Scene": "--scene --camera --samples --percent --trust --ignore-missing --unsaved",
        "Devices and resources": "--cut --fast",
    },
)
def render(
    file: Annotated[Path | None, Argument(metavar="FILE", help="The `.blend` file.")] = None,
    frames: Annotated[str, Option(metavar="FRAMES", help="Frames: 10-50,80. By default those of the scene.")] = "",
    frame_step: Annotated[int, Option(min=1, metavar="N", help="Render only every Nth frame.")] = 1,
    again: Annotated[str, Option(metavar="FRAMES", help="Render these frames again: 17,18, or all.")] = "",
    scene: Annotated[str, Option(metavar="NAME", help="Scene to render instead of the active one.")] = "",
    camera: Annotated[str, Option(metavar="NAME", help="Camera to use instead of the scene's.")] = "",
    samples: Annotated[int, Option(min=0, metavar="N", help="Override the scene's sample count.")] = 0,
    percent: Annotated[
        int, Option(min=1, max=1000, metavar="N", help="Resolution, as a percentage of the scene's.")
    ] = 100,
    cut: Annotated[str, Option(metavar="HOW", help="Split each frame across devices: tiles or samples.")] = "",
    trust: Annotated[
        bool, Option("--trust", help="Run the Python code of the scene, on your own devices only.")
    ] = False,
    fast: Annotated[bool, Option("--fast", help="Use all versions of Blender, though frames may differ.")] = False,
    out: Annotated[Path | None, Option(metavar="FOLDER", help="Output folder for the frames.")] = None,
    unsaved: Annotated[
        Path | None,
        Option(metavar="COPY", help=("Read the content of FILE from this temporary copy, then delete the copy.")),
    ] = None,
    ignore_missing: Annotated[
        bool, Option("--ignore-missing", help=("Render even if files that the scene uses are missing."))
    ] = False,
    plan: Annotated[bool, Option("--plan", help="List the files that would be sent; run nothing.")] = False,
    as_json: AsJson = False,
    queue: Annotated[JobOptions, Without("every")] = NO_OPTIONS,
) -> None:
    """Render a Blender scene on all devices that have Blender.

    Each frame is saved as soon as it finishes, using the scene's output path and format. A rerun renders only frames
    that are missing or came from another version of the scene.

    Rendering continues if the terminal closes or this device goes offline. The frames then arrive while this device's
    peer runs; omit FILE to collect them at once. With --detach, --at or --after, the command prints the job's id and
    returns.
    """
    with report_errors(as_json):
        if file is None:
            if plan or queue.is_unattended:
                raise CommandError("--plan needs a scene" if plan else "name the scene to render")
            _collect(as_json=as_json)
            return
        if cut not in ("", *CUTS):
            raise CommandError(f'frames cannot be split into "{cut}"', f"write --cut {' or --cut '.join(CUTS)}")
        repeated = None if again == "all" else read_ranges(again, "frame")
        request = RenderRequest(
            blend=str(file.absolute()),
            settings=SceneSettingsValue(scene, camera, percent, samples),
            frames=read_ranges(frames, "frame") or repeated or [],
            again=repeated,
            every=frame_step,
            cut=cut,
            trust=trust,
            fast=fast,
            out=str(out.absolute()) if out else "",
            ignore_missing=ignore_missing,
            queue=queue,
        )
        try:
            if plan:
                show_sent_files(request, unsaved, as_json=as_json)
                return
            confirm_borrowing(queue)
            set_up_blender()
            outcome = render_scene(request, unsaved, as_json=as_json)
        except KeyboardInterrupt:
            console.say("stopped; run the command again to continue")
            raise click.exceptions.Exit(ExitCode.CANCELLED) from None
        finally:
            if unsaved is not None:
                unsaved.unlink(missing_ok=True)
    _show_outcome(outcome, queue, as_json=as_json)


def _show_outcome(outcome: RenderSummary | str, queue: JobOptions, *, as_json: bool) -> None:
    if isinstance(outcome, str):
        state = "scheduled" if queue.is_scheduled else "running"
        console.show(json.dumps({"state": state, "id": outcome}) if as_json else outcome)
        console.say("\n".join(reattach_hints(outcome, "")))
        return
    outcome.show(as_json=as_json)
    if outcome.problem:
        raise CommandError(outcome.problem, "run the command again to render the rest", ExitCode.FAILED)


def _collect(*, as_json: bool) -> None:
    files = []
    with report_scene_errors("the frames"):
        for summary in collect_renders(RenderProgress(shows_files=not as_json)):
            summary.show(as_json=False)
            files += summary.files
            if summary.problem:
                console.say(f"render {summary.job}: {summary.problem}")
    if as_json:
        console.show(json.dumps({"files": files}))
