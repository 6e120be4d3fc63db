"""`meshwit result` for a named map; see `KindDelivery`. Its values stay with the job until someone fetches them."""

import json
import os
import pickle
import time
from functools import partial
from pathlib import Path
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.client import console
from meshwit.client.delivery.folder_delivery import PartialExportError, deliver_folder, list_notes
from meshwit.client.delivery.recorded_job import POLL_S, RecordedItem, RecordedJob
from meshwit.client.delivery.recorded_time import read_time
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.map_results import MapResults, has_succeeded, read_trace
from meshwit.client.executor.map_reuse import list_own_maps
from meshwit.model.display_text import count_text, one_line, sanitize
from meshwit.outcome import JobState
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.reporting.closing_line import format_closing
from meshwit.workspace.paths import display_path

FAILURES_SHOWN: Final = 10


def deliver(job: RecordedJob, out: Path | None) -> None:
    """Write the files of a map's calls, if its folder was sent ahead."""
    if job.terms.manifest is None:
        return
    try:
        deliver_folder(job, out)
    except PartialExportError as error:  # the result of a map is its values, which must still be reported
        console.say(sanitize(f"the files were {error.message}; {error.hint}"))
    if out is not None:
        traces = map(read_trace, filter(has_succeeded, _read(job).items.values()))
        written = {path for trace in traces for path in trace.written if not os.path.isabs(path)}
        if missing := [path for path in written if not os.path.lexists(out / os.fsdecode(path))]:
            files = f"{count_text(len(missing), 'file')}, such as {display_path(min(missing))}"
            console.say(f"only the submitter has what was written in place or in an earlier run: {files}")


def save_values(job: RecordedJob, out: Path) -> None:
    """Write a map's values as one pickle, without loading any: a list, or a dict by position if some are missing."""
    results = _read(job)
    values = {number: item for number, item in sorted(results.items.items()) if has_succeeded(item)}
    is_complete = len(values) == len(results.details.calls)
    if not (values or is_complete):
        return
    out.mkdir(parents=True, exist_ok=True)
    file = out / f"map-{job.id}{'' if is_complete else '-partial'}.pickle"
    enclosed = {number: _enclose(item) for number, item in values.items()}
    with file.with_suffix(".part").open("wb") as target:
        pickle.dump(list(enclosed.values()) if is_complete else enclosed, target, 5)
    file.with_suffix(".part").replace(file)
    if is_complete:
        results.confirm()
    console.say(f"wrote {file}")


def report(job: RecordedJob, *, as_json: bool) -> ExitCode:
    """Print a line per value, and the failures."""
    results = _read(job)
    total = len(results.details.calls)
    items = sorted(results.items.items())
    errors = {number: item.error or "it raised an exception" for number, item in items if not has_succeeded(item)}
    values = {number: _load(results, number) for number, _ in items if number not in errors}
    for note in list_notes(job):
        console.say(sanitize(note))
    if as_json:
        state = job.state.value if job.state else "running"
        listed = [_to_json(values.get(number)) for number in range(total)]
        print(json.dumps({"id": job.id, "state": state, "values": listed, "errors": errors, "error": job.error}))
    else:
        for number, value in values.items():
            position = "" if len(values) == total else f"{number}: "
            print(position + one_line(repr(value), 200))
        for number in list(errors)[:FAILURES_SHOWN]:
            console.say(sanitize(f"item {number} failed: {errors[number]}"))
        if job.error:
            console.say(sanitize(job.error))
        hint = f'in Python: meshwit.fetch("{job.id}")' if len(values) == total else f"continue: meshwit resume {job.id}"
        console.say(format_closing(f"{len(values):,} of {count_text(total, 'result')}", read_time(job), hint))
    if job.state is JobState.CANCELLED:
        return ExitCode.CANCELLED
    return ExitCode.COMPLETED if len(values) == total else ExitCode.FAILED


def _read(job: RecordedJob) -> MapResults:
    if not list_own_maps(job.peer, job.id):
        raise CommandError("only its owner's devices can read the results of a map")
    results = MapResults(job)
    job.rewind()
    results.update()
    while job.state is None:
        time.sleep(POLL_S[0])
        results.update()
    return results


def _enclose(item: RecordedItem) -> DeferredCall:
    buffers = [bytearray(part.read() if isinstance(part, Blob) else part) for part in item.value[2]]
    return DeferredCall(partial(pickle.loads, buffers=buffers), (bytes(item.value[1]),))


def _load(results: MapResults, number: int) -> Any:
    try:
        return results.load(number)
    except Exception as reason:  # its class may exist only in the caller's program
        return f"<cannot be loaded here: {reason}>"


def _to_json(value: object) -> object:
    try:
        return json.loads(json.dumps(value, allow_nan=False, default=lambda array: array.tolist()))
    except TypeError, ValueError, AttributeError, RecursionError:
        return repr(value)
