"""A node's request handlers and known contacts: a corrected `KademliaProtocol`.

Changes: the sender is authenticated by the seal, never taken from the message. Only members are served, with rate
limits. Malformed messages are counted and dropped (upstream raises in unawaited tasks). Records are verified before
storage. Responses always fit in a datagram. Second-hand addresses are used only for possible members, and never
override first-hand ones.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final, assert_never

import msgspec
from kademlia.node import Node
from kademlia.protocol import KademliaProtocol

from meshwit.dht.handover import Handover
from meshwit.dht.keys import key_of
from meshwit.dht.messages import (
    ANSWER,
    HEAD_BYTES,
    REQUEST,
    STORED_AT_ONCE_MAX,
    FindNode,
    FindValue,
    MalformedError,
    NodeAddress,
    NodePing,
    RawValue,
    Request,
    Stored,
    StoreRecords,
    StoreReply,
    decode_record,
    decode_request,
    encode_answer,
    is_key,
    pack_host,
    unpack_host,
)
from meshwit.dht.node_bookkeeping import RequestLimits
from meshwit.dht.routing import Address, Contact, ExactRoutingTable, node_id_of
from meshwit.dht.rpc import RetryingProtocol
from meshwit.dht.settings import DATAGRAM_BYTES_MAX, DirectorySettings
from meshwit.dht.storage import RecordStorage, StoreOutcome
from meshwit.model.ids import PeerId, id_bytes

REPORTED_BYTES: Final = 46
"""Maximum size of a node address in a response."""
OTHERS_REPORTED_MIN: Final = 6
"""Node addresses for which a page of records leaves room."""
STORE_COST: Final = 4.0
"""Cost of a `store` in requests, since it verifies signatures."""


class DirectoryProtocol(RetryingProtocol, KademliaProtocol):  # type: ignore[misc]
    """The node of one peer."""

    def __init__(
        self,
        me: PeerId,
        storage: RecordStorage,
        admits: Callable[[PeerId], bool],
        send: Callable[[Address, bytes], object],
        rng: random.Random,
        settings: DirectorySettings,
    ) -> None:
        self.me = Contact(id_bytes(me))
        super().__init__(send, rng, settings, self.me, storage, settings.k)
        self.router = ExactRoutingTable(settings.k, self.me, self.now, self._probe, settings.refresh_s)
        self.handover = Handover(self.me, self.router, storage, self.ask, settings.handover_parallel)
        self.dropped: Counter[str] = Counter()
        self._peer = me
        self._admits = admits
        self._rates = RequestLimits(settings.requests_per_s, settings.requests_burst)

    def received(self, sender: PeerId, address: Address, payload: bytes) -> None:
        """Handle a decrypted datagram from that peer. Never raises."""
        if self.closed:
            return
        if not HEAD_BYTES < len(payload) <= DATAGRAM_BYTES_MAX or payload[0] not in (REQUEST, ANSWER):
            self.dropped["malformed"] += 1
        elif sender == self._peer or not self._admits(sender):
            self.dropped["no member"] += 1
        else:
            try:
                self._on_datagram(sender, address, payload)
            except ValueError:
                self.dropped["malformed"] += 1

    def _on_datagram(self, sender: PeerId, address: Address, payload: bytes) -> None:
        node = Contact(node_id_of(sender), address, self.now())
        if payload[0] == ANSWER:
            if self.handle_response(node.id, payload) is None:
                self.dropped["unasked"] += 1
            else:
                self.note_activity(node)
            return
        if not self._rates.allows(sender, node.heard_at):
            self.dropped["too many"] += 1
            return
        request = decode_request(payload[HEAD_BYTES:])
        if request is None:
            self.dropped["unknown"] += 1
            return
        if request.node != node.id:
            self.dropped["false id"] += 1
            return
        answer = self._handle_request(node, request)
        if answer is not None:
            self.deliver(node, encode_answer(payload[1:HEAD_BYTES], answer))
        self.note_activity(node)

    def note_activity(self, node: Contact) -> None:
        """Records a sign of life of a member, at an address."""
        self.shunned.heard(node)
        self.router.add_contact(node)
        self.handover.welcome(node)

    def failed(self, node: Contact) -> None:
        """Removes and shuns a node that no longer answers at its address."""
        super().failed(node)
        contact = self.router.get(node.id)
        if contact is not None and contact.address == node.address:
            self.router.remove_contact(node)
            self.handover.forget(node.id)

    def usable_contacts(self, addresses: Iterable[NodeAddress]) -> list[Contact]:
        """The nodes in a response that may be queried."""
        found = []
        now = self.now()
        for address in list(addresses)[: self.settings.k]:
            host = unpack_host(address.host)
            if not is_key(address.id) or not host or not 0 < address.port < 65536 or address.id == self.me.id:
                continue
            # The address heard from a node itself is more reliable than that from another.
            node = self.router.get(address.id) or Contact(address.id, (host, address.port))
            if not self.shunned.holds(node, now) and self._admits(node.peer):
                found.append(node)
        return found

    def ping(self, node: Contact) -> Any:
        """Ping a node; the result is None if it does not respond."""
        return self.ask(node, NodePing(self.me.id))

    def send_records(self, node: Contact, records: list[Stored]) -> None:
        """Sends records to a node without waiting for the result."""
        self.begin(node, StoreRecords(self.me.id, records), lambda _node, _answer: None)

    def _probe(self, node: Contact) -> None:
        if not self.closed:
            self.begin(node, NodePing(self.me.id), lambda _node, _answer: None)

    def _handle_request(self, sender: Contact, request: Request) -> Any:
        match request:
            case NodePing():
                return self.me.id
            case StoreRecords(records=records):
                if not self._rates.allows(sender.peer, sender.heard_at, STORE_COST - 1):
                    self.dropped["too many"] += 1
                    return None
                return [self._store(each) for each in records[:STORED_AT_ONCE_MAX]]
            case FindNode(key=key):
                return self._nodes_near(self._check_key(key), sender, DATAGRAM_BYTES_MAX - HEAD_BYTES)
            case FindValue(key=key):
                return self._value(self._check_key(key), sender, request)
            case _:
                assert_never(request)

    def _store(self, stored: Stored) -> StoreReply:
        record = decode_record(bytes(stored.record))
        if not 0 <= stored.level <= len(record.owner):
            return StoreReply(StoreOutcome.REFUSED)
        key = key_of(record.topic, record.owner[: stored.level])
        reply: StoreReply = self.storage.answer(key, record, stored.level)
        return reply

    def _value(self, key: bytes, sender: Contact, request: FindValue) -> RawValue:
        room = DATAGRAM_BYTES_MAX - HEAD_BYTES - 16
        chosen = self.storage.choose_records(key, request.salt)
        start = max(0, request.offset)
        page: list[msgspec.Raw] = []
        for entry in chosen[start:]:
            if page and len(entry.raw) > room - OTHERS_REPORTED_MIN * REPORTED_BYTES:
                break
            page.append(msgspec.Raw(entry.raw))
            room -= len(entry.raw)
        after = start + len(page)
        more = after if page and after < len(chosen) else 0
        return RawValue(page, self._nodes_near(key, sender, room), len(chosen), more)

    def _nodes_near(self, key: bytes, sender: Contact, room: int) -> list[NodeAddress]:
        near = self.router.find_neighbors(Node(key), exclude=sender)
        addresses = [NodeAddress(each.id, host, each.port) for each in near if (host := pack_host(each.ip))]
        return addresses[: max(0, room // REPORTED_BYTES)]

    def _check_key(self, raw: bytes) -> bytes:
        if not is_key(raw):
            raise MalformedError("no key")
        return raw
