"""The control API's routes for people, the queue, usage and the limits of devices."""

import msgspec
from starlette.routing import BaseRoute

from meshwit.peer.control.browser.grants import MANAGING, OBSERVING, Grant, Visitor
from meshwit.peer.control.browser.link_views import EDITING_JOB, SHOWING_QUEUE
from meshwit.peer.control.json_routes import get_route, job_route, post_route
from meshwit.peer.control.request_guard import RequestRefused
from meshwit.peer.control.views import DeviceLimits, JobEdit, PersonChange, UsageQuery
from meshwit.peer.jobs.items.mesh_items import MeshItems
from meshwit.peer.jobs.queue.queued_jobs import QueuedJobs
from meshwit.peer.jobs.queue.work_monitor import WorkMonitor
from meshwit.peer.people.device_limits import OwnerLimits
from meshwit.peer.people.people_service import PeopleService
from meshwit.peer.people.removals import PeopleRemoval


class _Person(msgspec.Struct):
    name: str


class _Device(msgspec.Struct, forbid_unknown_fields=True):
    name: str = ""
    limits: DeviceLimits = DeviceLimits()


def people_routes(
    people: PeopleService, jobs: QueuedJobs, limits: OwnerLimits, removal: PeopleRemoval
) -> list[BaseRoute]:
    """The routes that only a peer in a mesh has."""

    def refuse_promotion(_visitor: Visitor, asked: PersonChange) -> PersonChange:
        if people.is_promotion(asked):  # the new rights would outlive the link
            raise RequestRefused(403, "only the owner of this device can give someone more rights")
        return asked

    return [
        get_route("people", PeopleService.people, people.people, OBSERVING),
        post_route(
            "people/set", PersonChange, PeopleService.change, people.change, Grant(MANAGING.links, refuse_promotion)
        ),
        post_route("people/remove", _Person, PeopleRemoval.remove, lambda asked: removal.remove(asked.name), MANAGING),
        post_route(
            "people/jobs", _Person, PeopleRemoval.list_jobs, lambda asked: removal.list_jobs(asked.name), MANAGING
        ),
        get_route("queue", QueuedJobs.queue, jobs.queue, SHOWING_QUEUE),
        job_route("edit", JobEdit, QueuedJobs.edit, jobs.edit, EDITING_JOB),
        *MeshItems(jobs.engine, jobs).routes,
        post_route("usage", UsageQuery, WorkMonitor.usage, jobs.monitor.usage, MANAGING),
        get_route("devices", OwnerLimits.views, limits.views, OBSERVING),
        post_route(
            "devices/set", _Device, OwnerLimits.change, lambda asked: limits.change(asked.name, asked.limits), MANAGING
        ),
    ]
