"""Ownership files, one next to each membership.

A user's peers on one device share an owner: whoever can read their keys can sign for them.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.ids import MeshId
from meshwit.peer.trust.keys import DeviceKey
from meshwit.peer.trust.ownership_table import PersonMemory
from meshwit.peer.trust.private_files import read_private, save_private
from meshwit.system.home import PERSONS_FILE

_MAGIC: Final = b"meshwit persons 1\n"
_decoder: Final = msgspec.msgpack.Decoder(PersonMemory)


def load_ownership(folder: Path, mesh: MeshId) -> PersonMemory:
    """Load a profile's ownership state for a mesh. Raises TrustError if others can read it.

    A corrupt file counts as missing: the device becomes unowned, and its owner can claim it again.
    """
    content = read_private(folder / PERSONS_FILE) or b""
    try:
        memory = _decoder.decode(content.removeprefix(_MAGIC)) if content.startswith(_MAGIC) else None
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        memory = None
    return memory if memory is not None and memory.mesh == mesh else PersonMemory(mesh)


def save_ownership(folder: Path, memory: PersonMemory) -> None:
    """Write the ownership state atomically. Raises TrustError."""
    save_private(folder / PERSONS_FILE, _MAGIC + msgspec.msgpack.encode(memory))


def load_sibling_owners(folder: Path, mesh: MeshId) -> Iterator[tuple[DeviceKey, PersonMemory]]:
    """This user's other local peers that have an owner, with their keys. Raises TrustError."""
    for other in sorted(folder.parent.iterdir()):
        if other != folder and (other / PERSONS_FILE).exists():
            memory, key = load_ownership(other, mesh), DeviceKey.load(other)
            if key is not None and memory.own.person:
                yield key, memory
