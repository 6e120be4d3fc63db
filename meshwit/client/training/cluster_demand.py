"""Finds the clusters that can add peers to a training."""

from collections.abc import Collection, Sequence
from pathlib import Path

from meshwit.client.clusters.cluster_files import ClusterFolder
from meshwit.peer.control.views import PeerView
from meshwit.peer.jobs.queue.cluster_nodes import cluster_nodes
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import expand_program_names, undecided_conditions


def list_growing_clusters(
    profile: Path, requires: str, online: Sequence[PeerView], suitable: Collection[str]
) -> list[str]:
    """This device's clusters that meet a requirement and may start more peers. One unsuitable peer rules one out."""
    found = []
    for name, node in cluster_nodes(profile).items():
        offered = {**node.capabilities, "mine": True, "home": False}
        known = {*offered, *(capability for device in online for capability in device.capabilities)}
        if undecided_conditions(expand_program_names(parse_requirement(requires), known.__contains__), offered) is None:
            continue
        peers = {device.name for device in online if device.capabilities.get("cluster") == name}
        settings = ClusterFolder(profile / "clusters" / name).settings()
        if settings is not None and len(peers) < settings.peers_max and peers.issubset(suitable):
            found.append(name)
    return found
