"""`meshwit render`: render a Blender scene on all devices and save frames to its output path."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.run_options import parse_ranges
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.borrowing import confirm_borrowing
from meshwit.client.render.frame_jobs import resume_renders
from meshwit.client.render.frame_making import CUTS
from meshwit.client.render.scene_rendering import render_scene
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.plugins.blender.scene_types import SceneSettingsValue

app = CommandLine()


@app.command()
def render(
    file: Annotated[Path | None, Argument(metavar="FILE", help="The `.blend` file.")] = None,
    frames: Annotated[str, Option(metavar="FRAMES", help="Frames: 10-50,80. By default those of the scene.")] = "",
    every: Annotated[int, Option(min=1, metavar="N", help="Render only every Nth frame.")] = 1,
    again: Annotated[str, Option(metavar="FRAMES", help="Render these frames again: 17,18, or all.")] = "",
    scene: Annotated[str, Option(metavar="NAME", help="Scene to render instead of the active one.")] = "",
    camera: Annotated[str, Option(metavar="NAME", help="Camera to use instead of the scene's.")] = "",
    samples: Annotated[int, Option(min=0, metavar="N", help="Samples instead of the scene's.")] = 0,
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
    queue: JobOptions = NO_OPTIONS,
) -> None:
    """Render a Blender scene on all devices that have Blender.

    Each frame is saved as soon as it finishes, using the scene's output path and format. A rerun renders only frames
    that are missing or came from another version of the scene.

    Rendering continues if the terminal closes or this device goes offline. Omit FILE to collect the frames finished
    in the meantime; this device's peer also does so at startup.
    """
    if file is None and plan:
        raise CommandError("--plan needs a scene")
    if file is None:
        resume_renders()
        return
    if cut not in ("", *CUTS):
        raise CommandError(f'frames cannot be split into "{cut}"', f"write --cut {' or --cut '.join(CUTS)}")
    settings = SceneSettingsValue(scene, camera, percent, samples)
    repeated = None if again == "all" else parse_ranges(again, "frame")
    wanted = parse_ranges(frames, "frame") or repeated or []
    if not plan:
        confirm_borrowing(queue)
    try:
        render_scene(
            file, settings, frames=wanted, again=repeated, every=every, cut=cut, trust=trust, fast=fast, out=out,
            unsaved=unsaved, ignore_missing=ignore_missing, queue=queue, only_plan=plan,
        )  # fmt: skip
    except KeyboardInterrupt:
        console.say("stopped; run the command again to continue")
        raise click.exceptions.Exit(ExitCode.CANCELLED) from None
