"""Checks that the hosts which a member names with `--peer` belong to its mesh. Shell.

A member never looks for another mesh. Without this check it would start as if it had joined theirs.

An outdated host must not keep a member from the others, and an open mesh may still merge. So only a device that is
alone in a closed mesh is checked. Any other starts at once, and its `MemberFinder` reports the host.
"""

import asyncio
from contextlib import suppress
from typing import Final

from meshwit.model.ids import MeshId, PeerId
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.control.runtime_file import profile_folders
from meshwit.peer.mesh.address_book import DEFAULT_PORT, AddressBookFile, resolve
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.settings import DEFAULTS
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.profile_store import Home, read_membership
from meshwit.system.home import ADDRESS_BOOK_FILE

ANSWER_S: Final = 1.5
"""Time for a host to accept a connection. Higher: one that is switched off delays the start longer."""


async def check_named_hosts(home: Home, links: Links, keeper: MembershipKeeper, options: UpOptions) -> None:
    """Raises UpError if this device is alone in the mesh of `keeper`, and the hosts that answer are in another one."""
    if not options.peers or options.open or _knows_other_device(home, keeper.membership.mesh):
        return
    probing = links.separate(keeper, DEFAULTS)

    async def ask(host: Address) -> str:
        try:
            await probing.check_member(await resolve(host, ANSWER_S), ANSWER_S)
        except OSError:
            return "unreachable"
        except LinkError as error:
            return error.kind
        return "member"

    named = [(host, port or DEFAULT_PORT) for host, port in options.peers]
    try:
        answers = await asyncio.gather(*map(ask, named))
    finally:
        await probing.close()
    if "member" in answers or "wrong_mesh" not in answers:
        return
    where = format_address(named[answers.index("wrong_mesh")])
    raise UpError(
        f"this device is in the mesh {keeper.membership.mesh_name}, but {where} belongs to another one",
        f"to join that one, run `meshwit leave`, then `meshwit up --peer {where}`",
    )


def _knows_other_device(home: Home, mesh: MeshId) -> bool:
    """True if a profile in this home has met a member of the mesh that is not in this home."""
    own: set[PeerId] = set()
    known: set[PeerId] = set()
    for folder in profile_folders(home.folder):
        with suppress(TrustError):  # a damaged profile must not keep another from starting
            if (membership := read_membership(folder)) is not None and membership.mesh == mesh:
                own.add(membership.id)
                known.update(each.id for each in membership.chain)
                known.update(AddressBookFile(folder / ADDRESS_BOOK_FILE).book.peers)
    return bool(known - own)
