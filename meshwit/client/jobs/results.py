"""Select a job's results, save those that are files, and convert them to JSON.

Results are the variables of the job's outer block, without its parameters, and the values that `Return` sent. Values
that hold blobs are written to files (`result_files.py`), the others are text. Items that a Grid step had finished when
its job failed or was cancelled are kept too: their files and values go to `<name>.partial/`. A completed job
has handled the failures of its steps, and needs no such folder.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from meshwit.blob import Blob
from meshwit.client.jobs.json_values import to_json_value
from meshwit.client.jobs.result_files import ResultOwner, Written, choose_folder, contains_results, write_result
from meshwit.files.file_authors import FileAuthors, describe_conflict
from meshwit.lang.compiled_script import CheckedJob
from meshwit.lang.types import ScriptType
from meshwit.model.display_text import count_text
from meshwit.outcome import JobState, Outcome

RETURNED = "returned"
PARTIAL = ".partial"


class Result(NamedTuple):
    """A variable with its value. `kind` is its script type, if known; `files` are the files written for it."""

    name: str
    value: Any
    kind: ScriptType | None
    files: Written | None


class JobResults(NamedTuple):
    """All results of one outcome.

    Attributes:
        variables: in source order.
        returned: the values that `Return` sent, as a list; None without any.
        partial: folder of each unfinished step -> number of items in it.
        errors: files that could not be written, one line each.
        complete: the job ran to its end.
        chosen: the user asked for these results by name.
        stale: folders with the finished items of an earlier attempt at a result that is whole now.
        emptied: folders with the files of an earlier run, of a result that is empty now.
    """

    variables: list[Result]
    returned: Result | None
    partial: dict[Path, int]
    errors: list[str]
    complete: bool
    chosen: bool = False
    stale: tuple[Path, ...] = ()
    emptied: tuple[Path, ...] = ()


def result_names(job: CheckedJob) -> list[str]:
    """Names of the variables of a job that are results."""
    parameters = {one.name for one in job.parameters}
    return [name for name, _, _ in job.results if name not in parameters]


def collect(
    outcome: Outcome,
    job: CheckedJob,
    types: Mapping[str, ScriptType],
    out: Path,
    only: Collection[str] = (),
    owner: ResultOwner | None = None,
) -> JobResults:
    """Write the results that are files below the folder `out`; with `only`, just the results of those names.

    Never raises for a file that cannot be written: that is in `errors`.
    """
    owner = owner or ResultOwner()
    kinds = {name: types.get(kind) for name, _, kind in job.results}
    names = [name for name in result_names(job) if name in outcome.variables and (not only or name in only)]
    variables = [
        Result(name, outcome.variables[name], kinds[name], write_result(name, outcome.variables[name], out, owner))
        for name in names
    ]
    returned = None
    if outcome.returned and (not only or RETURNED in only):
        value = unwrap_single(outcome.returned)
        same = next((one for one in variables if _is_same(one.value, value)), None)
        returned = Result(
            RETURNED, outcome.returned, None, same.files if same else write_result(RETURNED, value, out, owner)
        )
    errors = [error for one in (*variables, returned) if one and one.files for error in one.files.errors]
    partial: dict[Path, int] = {}
    complete = outcome.state is JobState.COMPLETED
    for name, items in () if complete else outcome.partial.items():
        if items and (not only or name in only):
            folder = choose_folder(out / f"{_file_stem(name)}{PARTIAL}", {}, owner.author)
            errors += _write_partial(folder, items, owner)
            partial[folder] = len(items)
    stale = tuple(folder for name in names if complete and (folder := out / f"{_file_stem(name)}{PARTIAL}").is_dir())
    empty = (out / one.name for one in variables if type(one.value) is list and not one.value)
    emptied = tuple(filter(contains_results, empty))
    return JobResults(
        variables=variables,
        returned=returned,
        partial=partial,
        errors=errors,
        complete=complete,
        chosen=bool(only),
        stale=stale,
        emptied=emptied,
    )


def unwrap_single(values: list[Any]) -> Any:
    """The only returned value, or the list of all."""
    return values[0] if len(values) == 1 else values


def _is_same(left: Any, right: Any) -> bool:
    return left is right or (isinstance(left, Blob) and isinstance(right, Blob) and left == right)


def _file_stem(name: str) -> str:
    """Turns `line 7` into `line-7`."""
    return re.sub(r"[^\w.-]+", "-", name)


def _write_partial(folder: Path, items: dict[int, Any], owner: ResultOwner) -> list[str]:
    """Write the files of the items, and all their values by item to `items.json`; returns the errors."""
    written = write_result(folder.name, items, folder.parent, owner)
    files = written.files if written else {}
    record = to_json_value(items, lambda blob: _blob_json(blob, files))
    path, authors = folder / "items.json", FileAuthors()
    try:
        if authors.is_unseen(path, owner.author):
            path = owner.author.name_conflict(path)
        writer = owner.open_files(folder.parent)
        writer.make_folder(folder.resolve())
        writer.write({path: lambda file: file.write_bytes(json.dumps(record, indent=1).encode())})
        authors.record(path, owner.author)
    except OSError as reason:
        return [*(written.errors if written else []), f"cannot write {path}: {reason.strerror}"]
    return written.errors if written else []


def notes(results: JobResults) -> Iterator[str]:
    """Notes on partial results and files from earlier runs."""
    for folder, count in results.partial.items():
        yield f"{count_text(count, 'finished item')} of an unfinished step: {folder}/"
    for folder in results.stale:
        yield f"{folder}/ is from an earlier, unfinished run"
    for folder in results.emptied:
        yield f"{folder}/ is from an earlier run: this time the result is empty"
    for files in list_written(results):
        if files.older:
            yield f"{files.folder}/ also holds {count_text(files.older, 'file')} from earlier runs"
    yield from describe_conflicts(results)


def list_written(results: JobResults) -> list[Written]:
    """The files of each result. A returned variable is written once."""
    written = {id(one.files): one.files for one in (*results.variables, results.returned) if one and one.files}
    return list(written.values())


def describe_conflicts(results: JobResults, base: Path = Path()) -> Iterator[str]:
    """Notes on the files that were in the way of results. Relative paths are joined to `base`."""
    for files in list_written(results):
        if files.kept:
            for path in files.files.values():
                yield f"your own file {base / files.kept} stays as it is, the result is {base / path}"
        for path, own in files.moved.items():
            yield f"your own file {base / path} is {own.name} now"
        for path, other in files.diverted.items():
            yield describe_conflict(base / path, other.name)


def results_json(results: JobResults) -> dict[str, Any]:
    """The results as data for programs; a blob is `{"file", "media_type", "size", "hash"}`."""
    return {
        "variables": {one.name: _result_json(one) for one in results.variables},
        "returned": [] if results.returned is None else _result_json(results.returned),
        "partial": {str(folder): count for folder, count in results.partial.items()},
        "write_errors": results.errors,
    }


def _result_json(result: Result) -> Any:
    files = result.files.files if result.files else {}
    return to_json_value(result.value, lambda blob: _blob_json(blob, files))


def _blob_json(blob: Blob, files: dict[Blob, Path]) -> dict[str, Any]:
    path = files.get(blob)
    return {
        "file": None if path is None else str(path),
        "media_type": blob.media_type,
        "size": blob.size,
        "hash": blob.hash,
    }
