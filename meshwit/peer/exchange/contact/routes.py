"""The control API's routes for partners, boards and blocks."""

import msgspec
from starlette.routing import BaseRoute

from meshwit.peer.control.browser.grants import MANAGING, OBSERVING
from meshwit.peer.control.json_routes import get_route, post_route
from meshwit.peer.exchange.contact.commands import ContactCommands
from meshwit.peer.exchange.views import BoardLimits


class _Request(msgspec.Struct, forbid_unknown_fields=True):
    pass


class _Party(_Request):
    name: str = ""


class _Pair(_Request):
    token: str
    name: str = ""


class _Block(_Party):
    reason: str = ""


class _Add(_Request):
    address: str


class _Search(_Request):
    requirement: str = ""


class _Host(_Request):
    limits: BoardLimits | None


def contact_routes(commands: ContactCommands) -> list[BaseRoute]:
    """The routes of `meshwit exchange` and `meshwit board`."""
    return [
        get_route("exchange", ContactCommands.view, commands.view, OBSERVING),
        post_route("exchange/invite", _Party, ContactCommands.invite, lambda asked: commands.invite(asked.name)),
        post_route("exchange/pair", _Pair, ContactCommands.pair, lambda asked: commands.pair(asked.token, asked.name)),
        post_route("exchange/add", _Add, ContactCommands.add, lambda asked: commands.add(asked.address)),
        post_route(
            "exchange/remove", _Party, ContactCommands.remove, lambda asked: commands.remove(asked.name), MANAGING
        ),
        post_route(
            "exchange/search",
            _Search,
            ContactCommands.search,
            lambda asked: commands.search(asked.requirement),
            MANAGING,
        ),
        post_route(
            "exchange/block",
            _Block,
            ContactCommands.block,
            lambda asked: commands.block(asked.name, asked.reason),
            MANAGING,
        ),
        post_route("exchange/unblock", _Party, ContactCommands.unblock, lambda asked: commands.unblock(asked.name)),
        post_route("exchange/reset", _Request, ContactCommands.reset, lambda _: commands.reset()),
        post_route("board", _Host, ContactCommands.host, lambda asked: commands.host(asked.limits)),
    ]
