"""Strangers with fresh keys, who use a board without being peers."""

import os
import time
from contextlib import asynccontextmanager

from meshwit.model.outsiders import LendingOffer
from meshwit.model.signed_records import Record
from meshwit.peer.exchange.board.client import BoardClient
from meshwit.peer.exchange.board.messages import ENTRANCE
from meshwit.peer.exchange.board.offers import sign_offer
from meshwit.peer.exchange.identity import PartyAuthority, make_proof
from meshwit.peer.trust.keys import DeviceKey
from tests.peer.mesh.small_peers import Device, LinkedProfile

OFFER = LendingOffer(4, ("activities",), {"cores": 8})


def fresh_key() -> DeviceKey:
    return DeviceKey(os.urandom(32))


def signed_offer(offer: LendingOffer = OFFER, *, key: DeviceKey | None = None, age_s: float = 0.0) -> Record:
    key = key or fresh_key()
    return sign_offer(key, make_proof(fresh_key(), key.public_key), offer, time.time() - age_s)


def post_from(board: Device, network: str, record: Record) -> None:
    """Post an offer as if its device had connected from a network."""
    table = board.peer.exchange.contacts.places.hosted.table
    table.add(record.owner, network)
    table.post(record.owner, record, time.time())


@asynccontextmanager
async def stranger_at(board: Device, proof: bytes = b""):
    """A stranger's key and board client."""
    wired = LinkedProfile(board.lab.folder, os.urandom(4).hex())
    proof = proof or make_proof(fresh_key(), wired.key.public_key)
    authority = PartyAuthority(wired.key, ENTRANCE, lambda: proof, None)
    client = BoardClient(board.id, [("127.0.0.1", board.port)], wired.links, authority)
    try:
        yield wired.key, client
    finally:
        await client.close()
        await wired.close()
