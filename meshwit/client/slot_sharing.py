"""Decides whether tasks share slots, for a job that asks for more at a time than its devices have."""

from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from meshwit.client.connection.control_client import ControlClient
    from meshwit.peer.jobs.queue import cluster_nodes
else:
    cluster_nodes = lazy_module("meshwit.peer.jobs.queue.cluster_nodes")


def has_clusters(peer: ControlClient | None) -> bool:
    """Whether this peer starts nodes on a cluster when tasks are waiting."""
    return peer is not None and bool(cluster_nodes.cluster_nodes(peer.folder))


def count_per_slot(wanted: int, slots: int, peer: ControlClient | None) -> int:
    """Return how many tasks must share a slot for `wanted` to run at a time; 0 if none, or if slots may be added."""
    return 0 if wanted <= slots or has_clusters(peer) else -(-wanted // slots)
