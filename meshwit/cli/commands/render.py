"""`meshwit render`: render a Blender scene on all devices and save frames to its output path."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Annotated

import click
import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.render.frame_jobs import frames_of_job, resume_renders
from meshwit.client.render.frame_making import CUTS, RenderRun, Work
from meshwit.client.render.scene_finding import find_scene
from meshwit.peer.control.api import PeerError
from meshwit.plugins.blender.scene_archive import SHOWN_MAX
from meshwit.plugins.blender.scene_types import SceneSettingsValue
from meshwit.plugins.blender.version_choice import requirement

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
) -> None:
    """Render a Blender scene on all devices that have Blender.

    Each frame is saved as soon as it finishes, using the scene's output path and format. A rerun renders only frames
    that are missing or came from another version of the scene.

    Rendering continues if the terminal closes or this device goes offline. Omit FILE to collect the frames finished
    in the meantime; this device's peer also does so at startup.
    """
    if file is None:
        resume_renders()
        return
    if cut not in ("", *CUTS):
        raise CommandError(f'frames cannot be split into "{cut}"', f"write --cut {' or --cut '.join(CUTS)}")
    settings = SceneSettingsValue(scene, camera, percent, samples)
    repeated = None if again == "all" else _parse_frames(again)
    wanted = _parse_frames(frames) or repeated or []
    try:
        with Executor() as executor:
            found = find_scene(executor, file, scene, camera, wanted, ignore_missing=ignore_missing, unsaved=unsaved)
            plan = found.plan
            runs_scripts = trust and bool(plan.scripts)
            if plan.scripts and not trust:
                shown = ", ".join(plan.scripts[:SHOWN_MAX])
                print(f"Python code of the scene does not run without --trust: {shown}", file=sys.stderr)
            if cut and plan.uncut:
                raise CommandError(f"the frames cannot be split: {plan.uncut}", "leave out --cut")
            versions = found.versions if fast else found.versions[:1]
            devices = found.devices_with(versions, own=runs_scripts)
            print(f"rendering on {', '.join(devices)}", file=sys.stderr)
            exact = {"needs": plan.needs} if fast else {"blender": "{}.{}".format(*versions[0])}
            settings = msgspec.structs.replace(settings, scripts=runs_scripts, **exact)
            needed = requirement(versions, plan.needs)
            work = Work(
                found.source, settings, plan, str(file.absolute()), str(out.absolute()) if out else "",
                f"mine and ({needed})" if runs_scripts else needed, repeated, every, cut, len(devices),
            )  # fmt: skip
            make = None if executor.here else partial(frames_of_job, work)
            by_frame = not executor.here and not runs_scripts  # code may change which caches a frame reads
            RenderRun(executor, work, partial(found.store, by_frame), make).run()
    except KeyboardInterrupt:
        print("stopped; run the command again to continue", file=sys.stderr)
        raise click.exceptions.Exit(ExitCode.CANCELLED) from None
    except PeerError as reason:
        raise CommandError(reason.message, reason.hint, ExitCode.FAILED) from None
    except OSError as reason:
        raise CommandError(f"{reason.filename or file}: {reason.strerror or reason}") from None
    except (ValueError, RuntimeError) as reason:
        raise CommandError(str(reason).replace("Render.Scene(path, ignoreMissing: true)", "--ignore-missing")) from None
    finally:
        if unsaved is not None:
            unsaved.unlink(missing_ok=True)


def _parse_frames(text: str) -> list[int]:
    """Frame numbers of `10-50,80`."""
    found: dict[int, None] = {}
    for part in filter(None, text.split(",")):
        first, dash, last = part.strip().partition("-")
        if not first.isdecimal() or (dash and not last.isdecimal()) or int(last or first) < int(first):
            raise CommandError(f'"{text}" is not a valid frame range', "for example, 10-50,80")
        found |= dict.fromkeys(range(int(first), int(last or first) + 1))
    return list(found)
