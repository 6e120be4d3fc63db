"""Mesh and job metrics in the Prometheus text format, version 0.0.4."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from meshwit.peer.control.api import JobsApi, PeerApi
from meshwit.peer.control.browser.grants import OBSERVING
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.peer.control.views import UNFINISHED, JobView, PeerView, UsageQuery, UsageRow

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
type ReadUsage = Callable[[UsageQuery], Awaitable[list[UsageRow]]]
type Sample = tuple[dict[str, str], float | None]
"""Labels and a value; None if it is unknown."""


def metrics_route(api: PeerApi, jobs: JobsApi | None, usage: ReadUsage | None = None) -> DescribedRoute:
    """The route that Prometheus reads."""

    async def metrics() -> str:
        """Mesh and job metrics in the Prometheus text format."""
        used = await usage(UsageQuery()) if usage is not None else []
        return format_metrics(api.peers(), await jobs.jobs() if jobs is not None else [], used)

    async def endpoint(request: Request) -> Response:
        headers = {"cache-control": "no-store", "x-content-type-options": "nosniff"}
        return Response((await metrics()).encode(errors="replace"), 200, headers, CONTENT_TYPE)

    route = DescribedRoute("/v1/metrics", endpoint, "GET", None, metrics, grant=OBSERVING)
    route.content_type = CONTENT_TYPE
    return route


def format_metrics(peers: Sequence[PeerView], jobs: Sequence[JobView], usage: Sequence[UsageRow] = ()) -> str:
    """All metrics known to this peer, labelled by device name, or by job id and name."""
    return "".join(f"{line}\n" for line in (*_lines(peers, jobs), *_people_lines(jobs, usage)))


def _lines(peers: Sequence[PeerView], jobs: Sequence[JobView]) -> Iterator[str]:
    states = Counter(peer.state for peer in peers)
    here = [({"peer": peer.name}, peer) for peer in peers if peer.state in ("alive", "suspect")]
    yield from _gauge("peers", "Devices of the mesh.", [({"state": name}, count) for name, count in states.items()])
    yield from _gauge("slots", "Tasks that a device runs at a time.", [(at, peer.slots) for at, peer in here])
    yield from _gauge("slots_free", "Free task slots.", [(at, peer.free_slots) for at, peer in here])
    yield from _gauge("cores", "Logical cores that meshwit may use.", [(at, peer.cores) for at, peer in here])
    yield from _gauge(
        "cores_busy", "Cores busy with any program.", [(at, peer.busy_cores) for at, peer in here if peer.load_known]
    )
    yield from _gauge("battery_ratio", "Charge, 0 to 1.", [(at, peer.battery) for at, peer in here])
    yield from _gauge("temperature_celsius", "Hottest sensor.", [(at, peer.temperature_c) for at, peer in here])
    counted = Counter(job.state for job in jobs)
    yield from _gauge("jobs", "Unfinished jobs.", [({"state": state}, counted[state]) for state in UNFINISHED])
    # Prometheus sets `job` itself and renames ours to `exported_job`, which existing queries use.
    running = [({"job": job.id, "job_id": job.id, "name": job.name}, job) for job in jobs if job.state in UNFINISHED]
    yield from _gauge("job_items", "Items of the current step.", [(of, job.total) for of, job in running])
    yield from _gauge("job_items_done", "Finished items.", [(of, job.done) for of, job in running])
    yield from _gauge("job_items_failed", "Items without a result.", [(of, job.failed) for of, job in running])
    yield from _gauge("job_remaining_seconds", "Estimate.", [(of, job.remaining_s) for of, job in running])


def _people_lines(jobs: Sequence[JobView], usage: Sequence[UsageRow]) -> Iterator[str]:
    owned = [({"job_id": job.id, "person": job.owner}, job) for job in jobs if job.owner and job.state in UNFINISHED]
    yield from _gauge("job_slots", "Running tasks.", [(of, job.slots) for of, job in owned])
    yield from _gauge("job_waiting", "1 if it waits.", [(of, int(bool(job.waiting))) for of, job in owned])
    rows = [({"person": row.person, "person_id": row.person_id}, row) for row in usage]
    yield from _gauge(
        "usage_device_seconds", "Time of whole devices.", [(of, 3600 * row.device_hours) for of, row in rows]
    )
    yield from _gauge(
        "usage_weighted_seconds", "Weighted by score.", [(of, 3600 * row.weighted_hours) for of, row in rows]
    )


def _gauge(name: str, help: str, samples: Iterable[Sample]) -> Iterator[str]:
    known = [(labels, value) for labels, value in samples if value is not None]
    if known:
        yield f"# HELP meshwit_{name} {help}"
        yield f"# TYPE meshwit_{name} gauge"
    for labels, value in known:
        pairs = ",".join(f'{key}="{_escape(text)}"' for key, text in labels.items())
        yield f"meshwit_{name}{{{pairs}}} {value:.10g}"


def _escape(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
