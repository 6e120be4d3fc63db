"""Adds, lists and removes the clusters of this device's peer. All functions raise CommandError and PeerError."""

import re
import shutil
import time
from typing import Final

import msgspec

from meshwit.client import console
from meshwit.client.clusters.cluster_files import ClusterFolder, ClusterSettings, cluster_folders
from meshwit.client.clusters.scaling import CONNECTED
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.mesh import running_peer
from meshwit.lazy import is_installed
from meshwit.peer.control.runtime_file import home_folder, profile_folders
from meshwit.peer.trust.file_lock import FileLock

TRIAL_S: Final = 120.0
QUEUED_TRIAL_S: Final = 20.0
REMOVE_WITHIN_S: Final = 120.0
WALL_S_MIN: Final = 60
_CLIENTS: Final = {"dask": "distributed", "ray": "ray"}


def all_clusters() -> list[ClusterFolder]:
    """Those of all peers in this home."""
    return [each for profile in profile_folders(home_folder()) for each in cluster_folders(profile)]


def add_cluster(settings: ClusterSettings) -> None:
    """Store a cluster, and wait for its first peer. If that fails, nothing is kept."""
    settings, peer = _check_settings(settings), running_peer()
    if any(each.path.name == settings.name for each in all_clusters()):
        raise CommandError(f"there is a cluster named {settings.name}", "choose another --name, or remove it")
    peer.mine()
    peer.invite("token", 0.01, mine=True)  # refused for a role that may not add devices
    folder = ClusterFolder(peer.folder / "clusters" / settings.name)
    folder.path.mkdir(0o700, parents=True, exist_ok=True)
    folder.save(settings)
    console.say("starting one peer as a trial")
    try:
        console.show(_await_trial(folder))
    except BaseException:
        remove_cluster(settings.name)
        raise
    console.say(f"up to {settings.peers_max} of them will start when your jobs wait for slots")


def _check_settings(settings: ClusterSettings) -> ClusterSettings:
    kind, addresses = settings.kind, list(dict.fromkeys(settings.addresses))
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_-]{0,39}", settings.name):
        raise CommandError("a cluster's name starts with a letter, and has up to 40 letters, digits, `-` and `_`")
    if (not addresses and kind != "slurm") or (len(addresses) > 1 and kind != "ssh"):
        raise CommandError("ssh takes hosts, dask and ray one address, and slurm at most one login host")
    if settings.wall_s < WALL_S_MIN or settings.idle_s < 1:
        raise CommandError("--time is at least a minute, and --idle at least a second")
    if settings.sbatch and kind != "slurm":
        raise CommandError("--sbatch applies only to slurm")
    if settings.gpus and kind not in ("ray", "slurm"):
        raise CommandError("--gpus applies only to ray and slurm", "other peers offer all GPUs that they see")
    if kind in _CLIENTS and not is_installed(_CLIENTS[kind]):
        raise CommandError(f"the package {_CLIENTS[kind]} is not installed", "install the version that the cluster has")
    peers_max = min(settings.peers_max or len(addresses), len(addresses)) if kind == "ssh" else settings.peers_max or 4
    return msgspec.structs.replace(
        settings, addresses=addresses, peers_max=peers_max, slots=settings.slots or int(kind != "ssh")
    )


def _await_trial(folder: ClusterFolder) -> str:
    supervisor, began = folder.start_supervisor(), time.monotonic()
    while True:
        time.sleep(0.2)
        status = folder.status()
        name, state = next(iter(status.peers.items()), ("the peer", "not submitted yet"))
        if status.has_worked:
            return f"{name} is {CONNECTED}"
        if status.failures or supervisor.poll() is not None:
            reason = status.error or folder.log.read_text(errors="replace").strip().rpartition("\n")[2]
            hint = "the nodes need meshwit: choose its interpreter with --python or --setup" * ("No module" in reason)
            raise CommandError(f"the trial peer failed: {reason}", hint, ExitCode.FAILED)
        if time.monotonic() - began > (QUEUED_TRIAL_S if state.startswith("queued") else TRIAL_S):
            return f"{name} is still {state}; `meshwit cluster list` will show the result"


def remove_cluster(name: str) -> None:
    """End a cluster's peers, and delete its files."""
    folder = next((each for each in all_clusters() if each.path.name == name), None)
    if folder is None:
        raise CommandError(f"there is no cluster named {name}", "see `meshwit cluster list`")
    folder.removal.touch()
    until = time.monotonic() + REMOVE_WITHIN_S
    while is_supervised(folder):
        if time.monotonic() > until:
            raise CommandError(f"{name} does not answer", "repeat the command later", ExitCode.FAILED)
        time.sleep(0.2)
    if folder.status().peers and folder.start_supervisor().wait():
        raise CommandError(folder.status().error, "repeat the command when the cluster is reachable", ExitCode.FAILED)
    shutil.rmtree(folder.path, ignore_errors=True)


def is_supervised(folder: ClusterFolder) -> bool:
    """True while its supervisor runs."""
    if lock := FileLock.take(folder.lock):
        lock.release()
    return lock is None
