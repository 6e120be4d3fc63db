"""Turns a render into a job: its script, its arguments and the terms of its delivery."""

import os
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.client import console, session
from meshwit.client.delivery.sending_ahead import store_details
from meshwit.client.jobs.job_placement import JobRequest
from meshwit.lang.parameter_binding import named_job
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.display_text import one_line
from meshwit.model.job_options import TITLE_CHARS_MAX, JobOptions
from meshwit.peer.protocol.stream_needs import parse_timeout
from meshwit.plugins.blender.frame_lists import frame_labels
from meshwit.plugins.blender.render_script import build_script
from meshwit.plugins.blender.render_work import RenderDetails
from meshwit.plugins.blender.stored_scenes import StoredScene

KEEP_S: Final = 30 * 86_400.0
"""How long a render can be fetched again or resumed."""


def build_request(details: RenderDetails, stored: StoredScene, queue: JobOptions) -> JobRequest:
    """The job that renders the frames. Raises OSError."""
    work, numbers = details.work, details.numbers
    script, files, frames, more = build_script(), stored.files, list[Any](numbers), list[Any]()
    if work.cut:
        script, files, more = (
            build_script(split=True),
            stored.files_for_cut(numbers),
            [work.parts, work.cut == "samples"],
        )
    elif stored.caches:
        caches = stored.caches_for(numbers)
        script = build_script(caches=True)
        frames = [{"Frame": number, "Caches": each} for number, each in zip(numbers, caches, strict=True)]
    compiled = session.compile(script, Path(work.blend).name)
    checked = named_job(compiled, None)
    given = [
        stored.scene,
        files,
        frames,
        work.settings,
        work.requires,
        "" if work.cut else frame_labels(work.plan, numbers),
        *more,
    ]
    title = queue.title or one_line(Path(work.blend).name, TITLE_CHARS_MAX)
    terms = DeliveryTerms(
        kind=JobKind.RENDER,
        folder=os.fsencode(work.folder),
        details=store_details(details),
        inputs=[image[:2] for image in details.reused.values()],
        is_private=work.settings.scripts and queue.is_unattended,  # its code runs only under a leader of its owner
        starts_at_home=details.deferred is not None,
    )
    options = {
        "keep_s": KEEP_S,
        "queue": msgspec.structs.replace(queue, title=title, requires=""),  # part of `work.requires`
        "delivery": terms,
        "time_limit_s": parse_timeout(queue),
        "on_end": queue.on_end,
        "roots": [Path.cwd()] if queue.on_end else [],
    }
    return JobRequest(compiled, checked, given, options=options, explain=console.say)
