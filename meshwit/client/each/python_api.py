"""`meshwit.each`."""

import itertools
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from meshwit.client.console import log_warning
from meshwit.client.each.commands import join_command, make_portable, open_job_streams
from meshwit.client.each.detached_rows import EachJob, detach_runs
from meshwit.client.each.expansion.study_inputs import grid_sources, row_source, table_source
from meshwit.client.each.inputs import InputSource, combine
from meshwit.client.each.run_records import Study
from meshwit.client.each.run_streams import Placement
from meshwit.client.each.runner import EachPlan, EndedRun, RunInput, Runner
from meshwit.client.jobs.end_notice import notify_at_end
from meshwit.client.jobs.option_keywords import read_job_options
from meshwit.model.durations import parse_duration
from meshwit.model.job_options import JobOptions
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs
from meshwit.programs.halting import Halting
from meshwit.programs.run_cache.cache_modes import CacheMode, check_mode
from meshwit.programs.run_preparation import CommandOptions
from meshwit.programs.studies import check_columns, compile_patterns, output_text
from meshwit.programs.templates import Template
from meshwit.workspace.file_view.availability import resolve_local_paths
from meshwit.workspace.live_paths import check_live_paths


def each(
    command: str | Sequence[str],
    *inputs: Iterable[object],
    grid: Mapping[str, str | Iterable[object]] | None = None,
    table: str | Path | Iterable[Mapping[str, Any]] | None = None,
    collect: Mapping[str, str] | None = None,
    include: Iterable[str | Path] = (),
    local: Iterable[str | Path] = (),
    live: Iterable[str | Path] = (),
    link: bool = False,
    jobs: int = 0,
    retries: int = 0,
    timeout: float | str | None = None,
    halt: str = "never",
    in_place: bool = False,
    cache: bool = False,
    cache_by: CacheMode | None = None,
    repeat: bool = True,
    duplicates: bool = False,
    requires: str = "",
    here: bool = False,
    title: str = "",
    priority: int = 0,
    borrow: bool = False,
    verify_all: bool = False,
    keep_unchecked: bool = False,
    on_row: Callable[[dict[str, Any]], object] = lambda _: None,
    **resources: Any,
) -> Any:
    """Run a command for every combination of the inputs, on all devices, in the current directory.

    The arguments that are not listed here are the options of `meshwit each`.

    Args:
        command: a shell command or a list of arguments, with replacement strings such as `{}` and `{name}`.
        table: a file, or rows.
        include: as `--with`.
        repeat: False for `--no-repeat`.
        retries: further tries of a failed run.
        on_row: called with the row of each run when it ends.
        resources: the other job options, except `every`.

    Returns:
        A row per run, in input order: `run`, its inputs, the collected values, `exit_code`, `seconds`, `device`,
        `stdout`, `stderr` and `error`. A failed run raises nothing. With `detach`, `at` or `after`, an `EachJob`
        whose `result()` gives the rows.

    Raises:
        TypeError, ValueError, OSError: an argument is invalid.
        PeerError: the peer was lost.
        StreamEndedError: the job was cancelled, or no device can run it.
    """
    if any(isinstance(one, str | bytes | os.PathLike) for one in (*inputs, include)):
        raise TypeError("inputs and `include` are lists, not single strings or paths")
    timeout = (parse_duration(timeout, "timeout") or None) if isinstance(timeout, str) else timeout
    if min(jobs, retries, timeout or 0) < 0:
        raise ValueError("jobs, retries and timeout cannot be negative")
    further = read_job_options("each", resources, without=["every"])
    if further.is_unattended and (duplicates or here):
        raise ValueError("a detached or scheduled job cannot have `duplicates` or `here`")
    sources = [InputSource([[str(value)] for value in values], [""]) for values in inputs]
    if table is not None:
        is_file = isinstance(table, str | Path)
        sources.append(table_source(Path(table), log_warning) if is_file else row_source(list(table)))  # type: ignore[arg-type]
    sources += grid_sources(grid or {})
    if not all(one.records for one in sources):
        if further.is_unattended:
            raise ValueError("there are no inputs")
        return []
    records, names, total = combine(sources or [InputSource([[]])], link=link)
    words = [command] if isinstance(command, str) else list(map(os.fspath, command))
    text = join_command(words, names, quoted=not isinstance(command, str))
    study, halting = Study(names, compile_patterns(collect or {})), Halting(halt)
    check_columns("stdout", "stderr", "error", *filter(None, names), *(collect or {}))
    options = CommandOptions(
        include=[os.fspath(one) for one in include],
        in_place=in_place,
        timeout_s=timeout,
        allows_repeats=repeat,
        local_paths=resolve_local_paths(local),
        cache=cache or bool(cache_by),
        cache_by=check_mode(cache_by),
        live=check_live_paths(live),
    )
    runs = itertools.starmap(RunInput, enumerate(map(make_portable, records), 1))
    plan = EachPlan(Template(text, names), runs, total, options, jobs, retries + 1)
    queue = JobOptions(title, priority, borrow=borrow, verify_all=verify_all, keep_unchecked=keep_unchecked)
    placement = Placement(
        requires, (parse_needs(further) or StreamNeeds()).resources, duplicates=duplicates, queue=queue
    )
    streams = open_job_streams(text, options, placement, log_warning, here=here)
    rows: dict[int, dict[str, Any]] = {}

    def make_row(run: EndedRun) -> dict[str, Any]:
        for warning in run.warnings:
            log_warning(f"run {run.inputs.number}: {warning}")
        outputs = {name: output_text(getattr(run.reply, name), streams.store) for name in ("stdout", "stderr")}
        row = study.row(run, streams.store, with_numbers=True) | outputs | {"error": run.reply.failure}
        on_row(row)
        return row

    if further.is_unattended:
        queue = msgspec.structs.replace(further, requires=requires, **msgspec.to_builtins(queue))
        return EachJob(detach_runs(plan, streams, queue, text=text, names=names, halt=halt), make_row)
    with notify_at_end(further, title or "each"):
        runner = Runner(plan, streams, halting)
        runner.run(lambda run: rows.update({run.order: make_row(run)}))
    for line in runner.notices.conclude():
        log_warning(line)
    return [row for _, row in sorted(rows.items())]
