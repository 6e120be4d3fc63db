"""A job's script, timeline and results for display: values as strings, files as hashes."""

import asyncio
from itertools import islice
from typing import Any, Final

from meshwit.codec import Codec
from meshwit.lang.value_files import count_digits, file_stem, find_blobs
from meshwit.lang.value_text import short_text
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import JobsApi, PeerError
from meshwit.peer.control.job_control import ignore_event
from meshwit.peer.control.job_messages import RETURNED
from meshwit.peer.control.job_views import FileView, ResultsView, ResultView
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError, convert_outcome
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow

FILES_MAX: Final = 10_000
"""Files of one result that are listed."""
_SEARCHED_ITEMS_MAX: Final = 2_500
TAKEOVER_TRIES: Final = 10
"""A running job has no timeline while its leader changes."""
TEXT_CHARS_MAX: Final = 20_000


async def job_script(jobs: JobsApi, job: str) -> JobScript:
    """The script of a job. Raises PeerError, as `job_results` does."""
    run = await jobs.attach(job, ignore_event)
    run.detach()
    return run.script


async def job_results(jobs: JobsApi, job: str) -> ResultsView:
    """The results of a job, once it has ended."""
    run = await jobs.attach(job, ignore_event)
    try:
        outcome = await run.outcome()
        results, trace = await convert_outcome(outcome, jobs.codec, _views_and_trace)
    except ScriptProcessError as reason:
        raise PeerError(str(reason)) from None
    finally:
        run.detach()
    error = outcome.error
    return ResultsView(
        state=outcome.state,
        script=run.script,
        results=results or await jobs.thumbnails(job),
        error=error.message if error is not None else "",
        line=error.line if error is not None else 0,
        trace=trace,
    )


def _views_and_trace(outcome: Outcome, _: Codec) -> tuple[list[ResultView], list[str]]:
    return result_views(outcome), outcome.trace


def result_views(outcome: Outcome, *, only_files: bool = False, files_max: int = FILES_MAX) -> list[ResultView]:
    """The values of a job that has ended."""
    given = outcome.returned
    returned = {RETURNED: given[0] if len(given) == 1 else given or None}
    has_files = {next(find_blobs(value), None) is not None for value in given if len(given) > 1}
    if len(has_files) == 2:  # files stand for a whole value, and would hide the others
        returned = {f"{RETURNED} {place}": value for place, value in enumerate(given, 1)}
    partial = {} if outcome.state is JobState.COMPLETED else outcome.partial
    unfinished = {f"{name} (unfinished)": items for name, items in partial.items()}
    named = {**outcome.variables, **returned, **unfinished}
    if only_files:
        named = {name: value for name, value in named.items() if _begins_with_files(value)}
    return [_result(name, value, files_max) for name, value in named.items() if value is not None]


def _begins_with_files(value: object) -> bool:
    """A search through all rows of a large table would hold up the sending of that table."""
    return next(find_blobs(value, items_max=_SEARCHED_ITEMS_MAX), None) is not None


async def job_timeline(jobs: JobsApi, job: str, window: TimelineWindow) -> TimelineView:
    """A part of the timeline of a job: attempts at its items, in one lane for each slot."""
    for _ in range(TAKEOVER_TRIES):
        try:
            return await jobs.timeline(job, window)
        except PeerError:
            if not any(each.id == job and each.state in ("running", "paused") for each in await jobs.jobs(job)):
                raise
        await asyncio.sleep(0.5)
    return await jobs.timeline(job, window)


def _result(name: str, value: Any, files_max: int) -> ResultView:
    found = list(islice(find_blobs(value), files_max + 1))
    if not found:
        return ResultView(name=name, text=short_text(value, TEXT_CHARS_MAX))
    digits = count_digits(found)
    files = [
        FileView(
            name=f"{name}/{file_stem(at, digits)}{blob.suffix}" if at else f"{name}{blob.suffix}",
            place=at[0] if at and isinstance(at[0], int) else None,
            hash=blob.hash,
            size=blob.size,
            media_type=blob.media_type,
        )
        for blob, at in found[:files_max]
    ]
    return ResultView(name=name, files=files, count=len(value) if isinstance(value, list | tuple | dict) else 1)
