"""Real peers of separate meshes, paired or on a board.

`meshes`, `pair` and `use_board` work on a `Lab` of peers in this process (fixture `in_lab`). `paired_sites` and
`sites_with_board` run each peer as a process in its own network namespace.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from meshwit.model.outsiders import outsider_id
from meshwit.peer.exchange.contact.commands import ContactCommands
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.views import BoardLimits
from tests.mesh.across_routers import Member, sites
from tests.peer.mesh.small_peers import Device, Lab


def contacts(device: Device) -> Contacts:
    return device.peer.exchange.contacts


def commands(device: Device) -> ContactCommands:
    return device.peer.exchange.commands


async def meshes(lab: Lab, names: str, **options) -> list[Device]:
    """One mesh of one device for each name."""
    return [await lab.device(name).up(**{"new": True, "slots": 1} | options) for name in names.split()]


async def member(lab: Lab, of: Device, name: str, role=None, **options) -> Device:
    """Another device in a mesh."""
    token = (await of.peer.invite("token", 1.0, role=role)).text
    device = await lab.device(name).up(**{"invite": token, "slots": 1} | options)
    await lab.until(lambda: device.id in of.peer.parts.policy.devices, f"{name} is linked")
    return device


async def pair(issuer: Device, other: Device) -> None:
    await commands(other).pair((await commands(issuer).invite(issuer.name)).token, other.name)


async def use_board(host: Device, *users: Device, **limits) -> None:
    await commands(host).host(BoardLimits(**limits))
    for device in users:
        await commands(device).add(f"127.0.0.1:{host.port}")


async def find_lenders(borrower: Device, *lenders: Device) -> None:
    """Seek until exactly these devices are the borrower's lenders."""
    contacts(borrower).seek(True)
    expected = {outsider_id(each.id) for each in lenders}
    names = [each.name for each in lenders]
    await borrower.lab.until(lambda: contacts(borrower).lenders.keys() == expected, f"the lenders are {names}")


def call(site: Member, route: str, **body):
    """Post to the control API of a site."""
    with site.api() as api:
        return api.call(route, object, body)


@contextmanager
def paired_sites(folder: Path, *options: str, blender: str = "") -> Iterator[list[Member]]:
    """A borrower behind a router and a reachable lender, which are partners. `options` are for `meshwit up`."""
    with sites(folder, a="home", b="public") as (_, (borrower, lender)):
        _found([borrower, lender], options, blender)
        call(borrower, "exchange/pair", token=call(lender, "exchange/invite")["token"])
        yield [borrower, lender]


@contextmanager
def sites_with_board(folder: Path, *options: str, lenders: int = 1, blender: str = "") -> Iterator[list[Member]]:
    """A board, a borrower, and lenders behind another router; each is a mesh. `up()` restarts one."""
    with sites(folder, hub="public", a="home", b=f"symmetric:{lenders}") as (_, (board, *users)):
        board.up("--new")
        _found(users, options, blender)
        address = call(board, "board", limits={})["addresses"][0]
        for device in users:
            call(device, "exchange/add", address=address)
        yield [board, *users]


def _found(members: list[Member], options: tuple[str, ...], blender: str) -> None:
    for device in members:
        device.blender = blender
        device.up("--new", *options)
