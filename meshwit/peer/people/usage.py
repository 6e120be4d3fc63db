"""Record and add up who used which device for how long. Core.

Only the device that ran a task counts it, in records that no other device and no later run of the peer rewrites. So
totals are plain sums, regardless of leaders and partitions.
"""

import datetime
from collections.abc import Callable, Iterable
from typing import Annotated, Final

import msgspec

from meshwit.model.display_text import one_line
from meshwit.model.job_options import TITLE_CHARS_MAX
from meshwit.model.signed_records import Record
from meshwit.peer.bulletin.replica import FEW_LINKS, BulletinReplica, payload_of
from meshwit.peer.control.views import UsageQuery, UsageRow
from meshwit.peer.policy.job_policy import Person

PUBLISH_EVERY_S: Final = 30.0
"""A device that crashes loses at most this much usage. It also publishes when it becomes idle."""
LARGE_PUBLISH_EVERY_S: Final = 300.0
"""In a large mesh. Every member verifies and stores every record."""
KIND: Final = "usage"
KEEP_S: Final = 400 * 86_400
JOBS_PER_RECORD: Final = 12
"""This many jobs fit into one record, even with the longest names."""
REFERENCE_SCORE: Final = 100.0
_NAME_CHARS_MAX: Final = 64
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e12)]


class JobUsage(msgspec.Struct, frozen=True, array_like=True):
    """A job's time on one device, in seconds of the whole device; `weighted_s` in those of the reference device."""

    person_id: str
    person: str
    title: str
    device_s: _Seconds
    weighted_s: _Seconds


class UsagePage(msgspec.Struct, frozen=True, array_like=True):
    """Topic `usage:RUN:N`: some jobs of one day, by the device's calendar."""

    day: datetime.date
    device: str
    jobs: dict[str, JobUsage] = {}


class UsageLog:
    """Writes this device's usage. `run` must differ for each start of the peer."""

    def __init__(self, replica: BulletinReplica, device: str, run: str) -> None:
        self._replica = replica
        self._device = device
        self._run = run
        self._count = 0
        self._pages: dict[int, UsagePage] = {}
        self._page_of: dict[str, int] = {}
        self._changed: dict[int, UsagePage] = {}

    def add(self, day: datetime.date, job: str, title: str, person: Person, device_s: float, score: float) -> None:
        """Count time of a job."""
        job = one_line(job, _NAME_CHARS_MAX)
        if self._pages and self._pages[self._count].day != day:
            self._pages, self._page_of = {}, {}
        if job not in self._page_of and (not self._pages or len(self._pages[self._count].jobs) >= JOBS_PER_RECORD):
            self._count += 1
            self._pages[self._count] = UsagePage(day, self._device)
        number = self._page_of.setdefault(job, self._count)
        page = self._changed[number] = self._pages[number]
        before = page.jobs.get(job, JobUsage("", "", "", 0.0, 0.0))
        page.jobs[job] = JobUsage(
            person.id[:_NAME_CHARS_MAX],
            person.name[:_NAME_CHARS_MAX],
            title[:TITLE_CHARS_MAX],
            before.device_s + device_s,
            before.weighted_s + device_s * score / REFERENCE_SCORE,
        )

    def publish(self, now: float) -> None:
        """Publish what was added. Raises ValueError if the bulletin has no room."""
        changed, self._changed = self._changed, {}
        for number, page in changed.items():
            self._replica.publish(f"{KIND}:{self._run}:{number}", page, now, now + KEEP_S)


def usage_rows(records: Iterable[Record], asked: UsageQuery, is_visible: Callable[[str], bool]) -> list[UsageRow]:
    """Sum the records by the requested fields: days in order, then the largest first. `is_visible` takes a person."""
    totals: dict[tuple[str, ...], tuple[dict[str, str], float, float]] = {}
    first, last = asked.since or datetime.date.min, asked.until or datetime.date.max
    for record in sorted(records, key=lambda each: each.version):
        page = payload_of(record, UsagePage)
        if page is None or not first <= page.day <= last:
            continue
        for job, used in page.jobs.items():
            if not is_visible(used.person_id):
                continue
            owner = {"person": used.person, "person_id": used.person_id}
            groups = {
                "person": (used.person_id, owner),
                "job": (job, {"job": job, "title": used.title, **owner}),
                "day": (str(page.day), {"day": str(page.day)}),
                "device": (record.owner, {"device": page.device}),
            }
            key = tuple(groups[field][0] for field in asked.by)
            labels = {name: text for field in asked.by for name, text in groups[field][1].items()}
            _, device_s, weighted_s = totals.get(key, (labels, 0.0, 0.0))
            totals[key] = labels, device_s + used.device_s, weighted_s + used.weighted_s
    rows = [
        UsageRow(
            device_s / 3600,
            weighted_s / 3600,
            **{name: one_line(text, TITLE_CHARS_MAX) for name, text in labels.items()},
        )
        for labels, device_s, weighted_s in totals.values()
    ]
    return sorted(rows, key=lambda row: (row.day, -row.weighted_hours))


def choose_publish_pause_s(links: int, *, is_working: bool) -> float:
    """The minimum time between two publications by a device with this many links."""
    if links > FEW_LINKS:
        return LARGE_PUBLISH_EVERY_S
    return PUBLISH_EVERY_S if is_working else 0.0
