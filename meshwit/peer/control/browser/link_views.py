"""Grants for the routes whose responses hold more than some links may see."""

from typing import Final

from msgspec.structs import replace

from meshwit.events import EarlierRunFound, JobEvent, JobWaiting
from meshwit.peer.control.browser.grants import EVERY_LINK, SUBMITTING, Grant, Visitor
from meshwit.peer.control.views import JobView, MeshView, QueueView


def list_hidden_events(visitor: Visitor | None) -> tuple[type[JobEvent], ...]:
    """The events of a job that a visitor does not get, because they name other jobs."""
    return (JobWaiting, EarlierRunFound) if visitor is not None and visitor.is_guest else ()


def _show_job(visitor: Visitor, view: JobView) -> JobView:
    if visitor.is_guest:
        return replace(view, older=0, waiting=view.waiting and "for its turn")
    return replace(view, command="", folder="") if visitor.share.may == "look" else view  # both may hold secrets


def _show_jobs(visitor: Visitor, views: list[JobView]) -> list[JobView]:
    return [_show_job(visitor, view) for view in views if not visitor.is_guest or view.id in visitor.share.jobs]


def _show_queue(visitor: Visitor, queue: QueueView) -> QueueView:
    return QueueView(_show_jobs(visitor, queue.jobs), [] if visitor.is_guest else queue.devices)


def _show_mesh(visitor: Visitor, mesh: MeshView) -> MeshView:
    return replace(mesh, pending=[], notices=[], offers=[], home="") if visitor.is_guest else mesh


SHOWING_MESH: Final = Grant(EVERY_LINK.links, respond=_show_mesh)
SHOWING_JOBS: Final = Grant(EVERY_LINK.links, respond=_show_jobs)
SHOWING_QUEUE: Final = Grant(EVERY_LINK.links, respond=_show_queue)
EDITING_JOB: Final = Grant(SUBMITTING.links, respond=_show_job)
