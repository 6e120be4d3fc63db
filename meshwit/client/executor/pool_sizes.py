"""Gives a pool of a stated size that many processes, even if its devices have fewer slots.

Programs choose such a size for calls that wait, either for the network or for each other.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.slot_sharing import count_per_slot
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.pycall.worker.file_guard import SHARED_STATE
from meshwit.requirements.resources import NO_RESOURCES

_SHARED_STATE_NAMES: Final = [(module.encode(), name.encode()) for module, name in SHARED_STATE]


def oversubscribe(needs: StreamNeeds, size: int, slots: int, peer: ControlClient | None) -> StreamNeeds | None:
    """Return the needs with which `size` calls run at a time on these slots; None if they need not or must not share.

    Calls that reserve resources never share.
    """
    if needs.resources != NO_RESOURCES or not (count := count_per_slot(size, slots, peer)):
        return None
    return replace(needs, resources=replace(needs.resources, tasks_per_slot=count))


def restrict_to_home(needs: StreamNeeds, pickles: Iterable[object]) -> StreamNeeds:
    """Require this device if the pickles hold state of `multiprocessing`, such as a barrier.

    Other devices would refuse these calls anyway, but their slots would count towards the size of the pool.
    """
    searched = (each for each in pickles if isinstance(each, bytes))
    if not any(name in each and module in each for each in searched for module, name in _SHARED_STATE_NAMES):
        return needs
    return replace(needs, requires=f"({needs.requires}) and home" if needs.requires else "home")
