"""Grants for the routes that take a job. A job has the rights of the link that started it."""

from typing import Any, Final

from msgspec.structs import replace

from meshwit.peer.control.browser.grants import SUBMITTING, Grant, Visitor
from meshwit.peer.control.job_views import TypedJob
from meshwit.peer.control.request_guard import RequestRefused


def _assign_to_link(visitor: Visitor, asked: Any) -> Any:
    if asked.queue.on_end:
        raise RequestRefused(403, "only the owner of this device can set `on_end`")
    return replace(asked, guest=visitor.share.name, full_access=not visitor.is_guest)


def _assign_script(visitor: Visitor, asked: TypedJob) -> TypedJob:
    if asked.earlier and (refusal := SUBMITTING.refusal(visitor, {"job": asked.earlier})):
        raise RequestRefused(403, refusal)
    assigned: TypedJob = _assign_to_link(visitor, asked)
    return replace(assigned, folder="", files=False) if visitor.is_guest else assigned


def _note_started(visitor: Visitor, job: str) -> str:
    visitor.note_started(job)
    return job


PLANNING_SCRIPT: Final = Grant(SUBMITTING.links, _assign_script)
STARTING_SCRIPT: Final = Grant(SUBMITTING.links, _assign_script, _note_started)
STARTING_RENDER: Final = Grant(SUBMITTING.links, _assign_to_link, _note_started)
