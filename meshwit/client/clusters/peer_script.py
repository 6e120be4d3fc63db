"""The shell script that starts one temporary peer. It holds secrets, so it is only ever passed as standard input."""

import base64
import shlex
from typing import Final

import msgspec

from meshwit.client.clusters.cluster_files import ClusterSettings
from meshwit.peer.trust.temporary_members import TemporaryMember

WORKED, UNUSED = "meshwit: left after working", "meshwit: left without work"
"""The last line of a peer that ended in order."""
PYTHON_VARIABLE: Final = "MESHWIT_CLUSTER_PYTHON"
"""The default interpreter, where a launcher knows one."""


class PeerOrder(msgspec.Struct, frozen=True):
    """What a temporary peer needs."""

    member: TemporaryMember
    contacts: tuple[tuple[str, int], ...]
    cluster: str
    slots: int
    wall_s: float
    idle_s: float


def peer_script(settings: ClusterSettings, order: PeerOrder) -> str:
    """The script. Its argument to the peer is the time at which it began."""
    python = (
        shlex.quote(settings.python.removeprefix("~/")) if settings.python else f'"${{{PYTHON_VARIABLE}:-python3}}"'
    )
    # Ray sets the variable to the GPUs that it has reserved, but may leave it alone if there are none.
    hiding = "export CUDA_VISIBLE_DEVICES=\n" if settings.kind == "ray" and not settings.gpus else ""
    return (
        f"#!/bin/bash\nbegan=$(date +%s)\n{hiding}{{\n{settings.setup or ':'}\n}} </dev/null || exit\n"
        f"{'exec ' * (settings.kind == 'slurm')}{'~/' * settings.python.startswith('~/')}{python}"
        " -m meshwit.client.clusters.temporary_peer \"$began\" <<'END.'\n"
        f"{base64.b64encode(msgspec.msgpack.encode(order)).decode()}\nEND.\nexit\n"
    )
