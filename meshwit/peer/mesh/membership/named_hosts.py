"""Checks that the hosts which a member names with `--peer` belong to its mesh. Shell.

A member never looks for another mesh. Without this check it would start as if it had joined theirs.
"""

from __future__ import annotations

import asyncio
from typing import Final

from meshwit.peer.control.peer_options import UpError
from meshwit.peer.mesh.address_book import DEFAULT_PORT, resolve
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.settings import DEFAULTS

ANSWER_S: Final = 1.5
"""Time for a host to accept a connection. Higher: one that is switched off delays the start longer."""


async def find_other_mesh(links: Links, keeper: MembershipKeeper, hosts: tuple[Address, ...]) -> UpError | None:
    """The error to report if one of the hosts is in another mesh than `keeper`, and none is in the same."""
    if not hosts:
        return None
    probing = links.separate(keeper, DEFAULTS)

    async def ask(host: Address) -> str:
        try:
            await probing.check_member(await resolve(host, ANSWER_S), ANSWER_S)
        except OSError:
            return "unreachable"
        except LinkError as error:
            return error.kind
        return "member"

    named = [(host, port or DEFAULT_PORT) for host, port in hosts]
    try:
        answers = await asyncio.gather(*map(ask, named))
    finally:
        await probing.close()
    if "member" in answers or "wrong_mesh" not in answers:
        return None
    where = format_address(named[answers.index("wrong_mesh")])
    return UpError(
        f"this device is in the mesh {keeper.membership.mesh_name}, but {where} belongs to another one",
        f"to join that one, run `meshwit leave`, then `meshwit up --peer {where}`",
    )
