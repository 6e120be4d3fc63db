"""Choose the peer for job commands. Every peer knows all jobs, so the first local one will do."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient, find_all, share_cache
from meshwit.client.device.in_process_peer import ensure_peer, in_process_peer
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.peer.control.views import JobView


@contextlib.contextmanager
def peer_for_jobs(home: Path | None, on: str) -> Iterator[ControlClient]:
    """The peer to ask. If none runs and the device is a member, a peer that lives as long as the block.

    Args:
        home: the folder of the configuration.
        on: name of the peer, if it matters; empty for any.

    Raises:
        CommandError: no peer can be asked.
    """
    with in_process_peer():
        running, _ = find_all(home)
        if running and not on:
            client = running[0].client
        else:
            started = ensure_peer(console.say) if not on and home is None else None
            client = started or connect_to_peer(home, on).client
        share_cache(client)
        yield client


def warn_if_isolated(client: ControlClient, job: JobView) -> None:
    """Warn that a command reached no other device, though one may have taken over the job."""
    others = [each for each in client.peers() if not each.me and each.state != "left"]
    if others and not job.program and all(each.state != "alive" for each in others):
        print(
            "no other device is reachable: any that takes over the job is notified when you reconnect", file=sys.stderr
        )
