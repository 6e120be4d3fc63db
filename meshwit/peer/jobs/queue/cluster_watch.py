"""Lets the jobs led here wait for the peers that this device's clusters can start. Shell."""

import asyncio
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.jobs.queue.cluster_nodes import ClusterNode, cluster_nodes
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.timers.ticks import next_tick

READ_EVERY_S: Final = 3.0


async def watch_clusters(profile: Path, leaders: LeaderService) -> None:
    """Keep this device's `WorkerPeer.clusters` current, until cancelled."""
    known: dict[str, ClusterNode] = {}
    clusters_folder = profile / "clusters"
    while True:
        nodes = await asyncio.to_thread(cluster_nodes, profile) if clusters_folder.exists() else {}
        if nodes != known:
            known = nodes
            clusters = tuple(
                WorkerPeer(PeerId(f"cluster:{name}"), name, 0, node.capabilities, node.controllers, own=True)
                for name, node in nodes.items()
            )
            leaders.worker_changed(msgspec.structs.replace(leaders.workers[leaders.me], clusters=clusters))
        await next_tick(READ_EVERY_S)
