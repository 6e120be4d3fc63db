"""The keys under which records are stored.

The topic of a record is `kind:name`, and its key is a hash of the topic. A capability may have thousands of owners. If
a key is crowded, owners also publish one level deeper, under a key for the first letter of their id, then the second. A
reader that needs more owners than a crowded key returns searches the keys below it.
"""

import hashlib
from typing import Final, NewType

from meshwit.model.ids import ID_BYTES, PeerId, is_id
from meshwit.model.signed_records import TOPIC_LENGTH_MAX

Key = NewType("Key", bytes)
"""20 bytes, in the same space as node ids."""

KINDS: Final = ("peer", "job", "capability")
LETTERS: Final = "abcdefghijklmnopqrstuvwxyz234567"
"""Letters of ids; a level has one key for each."""
LEVEL_MAX: Final = 2
_LABEL: Final = b"meshwit directory 1\0"


def topic_of(kind: str, name: str) -> str:
    """The topic of a record. Raises ValueError for an unknown kind, and for a name that is empty or too long."""
    topic = f"{kind}:{name}"
    if kind not in KINDS:
        raise ValueError(f"{kind!r} is not a kind of record; choose from {', '.join(KINDS)}")
    if not name or len(topic) > TOPIC_LENGTH_MAX:
        raise ValueError(f"a name has 1 to {TOPIC_LENGTH_MAX - len(kind) - 1} characters, not {len(name)}")
    return topic


def key_of(topic: str, prefix: str = "") -> Key:
    """The key of a topic; at a deeper level `prefix` has the first letters of the owner's id."""
    text = f"{topic}\0{prefix}".encode("utf-8", "surrogatepass")
    return Key(hashlib.sha256(_LABEL + text).digest()[:ID_BYTES])


def topic_error(topic: str, owner: PeerId, level: int) -> str:
    """Why a record with this topic and owner is invalid in the directory; empty if valid."""
    kind, _, name = topic.partition(":")
    if kind not in KINDS or not name:
        return "no topic of the directory"
    if kind == "peer" and (name != owner or not is_id(name)):
        return "only the peer itself says where it is"
    if not 0 <= level <= (LEVEL_MAX if kind == "capability" else 0):
        return "no such level"
    return ""
