"""What the peers of a cluster can do. Its supervisor writes the file, and the peer of this device reads it."""

import contextlib
from pathlib import Path
from typing import Final

import msgspec

NODE_FILE: Final = "node.json"


class ClusterNode(msgspec.Struct, frozen=True):
    """The cluster's latest peer."""

    capabilities: dict[str, bool | int | float | str]
    controllers: dict[str, str]


def cluster_nodes(profile: Path) -> dict[str, ClusterNode]:
    """By cluster, for those that have started a peer and may start more."""
    nodes = {}
    with contextlib.suppress(OSError):
        for file in sorted(profile.glob(f"clusters/*/{NODE_FILE}")):
            with contextlib.suppress(OSError, msgspec.MsgspecError, ValueError):
                nodes[file.parent.name] = msgspec.json.decode(file.read_bytes(), type=ClusterNode)
    return nodes
