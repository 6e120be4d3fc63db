"""Count devices that joined by a member's `--mine` invitation as that member's. Core.

Members may add their own devices, but no people. Ownership cannot enforce that: it grants the right to run code, so the
new device may decline it. The admitting peer therefore publishes who invited the device, as the topic `sponsor:DEVICE`.
This decides only whose share and jobs it has, and with whom it is removed.
"""

from collections.abc import Container, Mapping
from typing import Final

from meshwit.model.ids import PeerId

SPONSOR: Final = "sponsor"


def group_devices[T](
    owners: Mapping[PeerId, T], sponsors: Mapping[PeerId, PeerId], derived: Container[PeerId]
) -> dict[T, list[PeerId]]:
    """The devices of each person. An owner with only sponsored devices counts as a sponsor.

    Args:
        derived: cluster nodes and further peers of a device, which need no invitation.
    """
    invited = {owner for device, owner in owners.items() if device not in sponsors and device not in derived}
    counts_as = {
        owners[device]: owners[sponsor]
        for device, sponsor in sorted(sponsors.items())
        if owners[device] not in invited and owners[device] != owners[sponsor]
    }
    groups: dict[T, list[PeerId]] = {}
    for device, owner in owners.items():
        person, visited = owner, set()
        while person in counts_as and person not in visited:
            visited.add(person)
            person = counts_as[person]
        groups.setdefault(person, []).append(device)
    return groups
