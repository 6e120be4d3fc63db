"""The joiner's side of an exchange of codes, for a token whose members all sit behind NAT. Shell."""

import time
from collections.abc import Sequence
from typing import NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.mesh.address_book import Meeting
from meshwit.peer.mesh.lan.interfaces import current_interfaces, reachable_addresses
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.nat.reachability import routable, same_version
from meshwit.peer.transport.nat.reply_codes import REPLY_S, ReplyCode, encode_reply, meeting_ports
from meshwit.peer.trust.join_tokens import Token


class ReplyExchange(NamedTuple):
    """A planned meeting with a token's issuer.

    Attributes:
        join_at: the address to punch for the join, from the same port.
        meeting: where to punch for links.
        instructions: for the user, with the reply code.
    """

    issuer: PeerId
    join_at: Address
    meeting: Meeting
    instructions: str


def plan_exchange(token: Token, me: PeerId, declared: Sequence[Address]) -> ReplyExchange | None:
    """Plan a meeting; None unless both sides know an outside host of the same IP version."""
    issuer = token.chain[-2]
    for own in [*(host for host, _ in declared), *routable(reachable_addresses(current_interfaces()))]:
        if issuer.id != me and (host := same_version(token.outside, own)):
            join_port, link_port = meeting_ports(me)
            instructions = (
                f"to connect through both routers, have this run on {issuer.name} within {REPLY_S / 60:.0f} minutes:\n"
                f"meshwit approve {encode_reply(ReplyCode(me, own), issuer.id)}"
            )
            return ReplyExchange(issuer.id, (host, join_port), Meeting(host, link_port, time.time()), instructions)
    return None
