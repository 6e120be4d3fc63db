"""The control API's routes for people, the queue, usage and the limits of devices."""

from __future__ import annotations

import msgspec
from starlette.routing import BaseRoute

from meshwit.peer.control.json_routes import get_route, post_route
from meshwit.peer.control.views import PersonChange
from meshwit.peer.people.people_service import PeopleService


class _Person(msgspec.Struct):
    name: str


def people_routes(people: PeopleService) -> list[BaseRoute]:
    """The routes that only a peer in a mesh has."""
    return [
        get_route("people", PeopleService.people, people.people),
        post_route("people/set", PersonChange, PeopleService.change, people.change),
        post_route("people/remove", _Person, PeopleService.remove, lambda asked: people.remove(asked.name)),
    ]
