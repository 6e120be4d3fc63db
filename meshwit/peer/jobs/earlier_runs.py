"""Find a job's earlier runs: what the last one cost, and which are unfinished. Pure."""

from collections.abc import Iterable
from pathlib import PurePath

from meshwit.blob import size_text
from meshwit.model.delivery import JobKind
from meshwit.model.durations import format_duration
from meshwit.outcome import JobState
from meshwit.peer.control.api import JobView
from meshwit.peer.replication.records import JobSpec


def last_run(views: Iterable[JobView], filename: str, job: str) -> JobView | None:
    """The latest run of a job that was completed; None if there is none."""
    file = PurePath(filename).name
    named = (view for view in views if view.name == job and PurePath(view.file).name == file)
    runs = [view for view in named if view.state == JobState.COMPLETED]
    return max(runs, key=lambda view: view.started, default=None)


def same_runs(specs: Iterable[JobSpec], new: JobSpec) -> list[str]:
    """Ids of other jobs that the same peer submitted with the same script, or from the same file."""

    def is_same(spec: JobSpec) -> bool:
        if spec.delivery and new.delivery and new.delivery.kind != JobKind.SCRIPT:  # all of a kind share one script
            return (spec.title, spec.delivery.folder) == (new.title, new.delivery.folder) and spec.text == new.text
        return spec.text == new.text or spec.filename == new.filename != "script.wit"

    others = (spec for spec in specs if spec.id != new.id and (spec.submitter, spec.name) == (new.submitter, new.name))
    return [spec.id for spec in others if is_same(spec)]


def expected_line(last: JobView | None, stored_bytes: int, free_bytes: int) -> str:
    """Estimate the next run's time and disk use from the last run and its stored bytes."""
    free = f"{size_text(free_bytes)} are free on this device"
    if last is None:
        return f"time and disk usage are known once it has run; {free}"
    items = f" for {last.total:,} items" if last.total else ""
    files = f" and {size_text(stored_bytes)} of disk" if stored_bytes else ""
    return f"the last run took {format_duration(last.elapsed_s)}{files}{items}; {free}"
