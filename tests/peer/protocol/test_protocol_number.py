"""`PROTOCOL` must rise when a message changes. This sees changes of form; those of meaning need a reader."""

import hashlib
import importlib
import json

import msgspec
from msgspec import inspect

from meshwit.version import PROTOCOL

FORMS = {2: "616ddb4a1f2750ab", 3: "b0eb41acb45f4943", 4: "559827015f8f122b"}
"""The digest of the messages of each protocol. Add an entry, and never change one."""
MESSAGES = {
    "dht.messages": "DirectoryRecord StoreReply Value",
    "gossip.messages": "Message",
    "peer.blobs.messages": "Message",
    "peer.bulletin.bulletin_service": "BulletinMessage PeerStatus",
    "peer.control.job_messages": "ToPeer ToClient",
    "peer.exchange.board.messages": "FromBoard",
    "peer.exchange.contact.outside_links": "ContactMessage",
    "peer.jobs.caller_access.folder_service": "FolderQuery CallQuery",
    "peer.jobs.caller_access.view_service": "ViewQuery ViewAnswer",
    "peer.mesh.membership.membership_sync": "Message",
    "peer.mesh.peer_records": "MemberProfile LoadProfile",
    "peer.protocol.event_encoding": "JobEvent",
    "peer.protocol.messages": "PeerMessage",
    "peer.replication.records": "Body",
    "peer.transport.nat.messages": "Message",
    "peer.transport.session_messages": "SessionMessage",
    "peer.transport.shared_memory.messages": "Message",
    "peer.trust.join_messages": "Message WelcomeBody",
    "peer.trust.ownership_claims": "PersonClaim",
}


def describe(form, enclosing=()):
    """What a type looks like when it is sent. The names of classes and of positional fields do not count."""
    match form:
        case inspect.StructType() if form.cls in enclosing:
            return "recursion"
        case inspect.StructType():
            fields = [(each.encode_name, describe(each.type, (*enclosing, form.cls))) for each in form.fields]
            return [form.tag, [kind for _, kind in fields] if form.array_like else sorted(fields)]
        case inspect.NamedTupleType():
            return [describe(each.type, enclosing) for each in form.fields]
        case inspect.UnionType():
            return sorted(json.dumps(describe(each, enclosing)) for each in form.types)
        case inspect.TupleType():
            return [describe(each, enclosing) for each in form.item_types]
        case inspect.CollectionType():
            return ["array", describe(form.item_type, enclosing)]
        case inspect.DictType():
            return ["map", describe(form.key_type, enclosing), describe(form.value_type, enclosing)]
        case inspect.EnumType():
            return sorted(str(each.value) for each in form.cls)
        case inspect.LiteralType():
            return sorted(map(str, form.values))
    return type(form).__name__


def digest(*types):
    forms = sorted(json.dumps(describe(each)) for each in inspect.multi_type_info(types))
    return hashlib.sha256("".join(forms).encode()).hexdigest()[:16]


def test_messages_are_those_of_the_protocol():
    modules = {importlib.import_module(f"meshwit.{module}"): names.split() for module, names in MESSAGES.items()}
    found = digest(*(getattr(module, name) for module, names in modules.items() for name in names))
    assert FORMS.get(PROTOCOL) == found, f"a message has changed: raise PROTOCOL, and add {found!r} to FORMS"


def test_digest_sees_nested_fields_but_no_class_names():
    def wrap(name, *fields):
        return msgspec.defstruct("Outer", [("inner", list[msgspec.defstruct(name, fields)])])

    assert digest(wrap("Old", ("size", int))) == digest(wrap("New", ("size", int)))
    assert (
        len({digest(wrap("Old", *fields)) for fields in ([("size", int)], [("size", str)], [("count", int)], [])}) == 4
    )
