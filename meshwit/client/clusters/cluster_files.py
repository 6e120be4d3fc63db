"""A cluster's settings and status, in a folder within the profile of its peer."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Literal

import msgspec

from meshwit.peer.jobs.queue.cluster_nodes import NODE_FILE, ClusterNode
from meshwit.peer.trust.private_files import save_private
from meshwit.system import SYSTEM

ClusterKind = Literal["slurm", "dask", "ray", "ssh"]


class ClusterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """See the options of `meshwit cluster add`. `tag` is unique, and names the cluster's Slurm jobs."""

    kind: ClusterKind
    name: str
    tag: str
    addresses: list[str] = []
    peers_max: int = 4
    slots: int = 0
    wall_s: float = 3600.0
    idle_s: float = 120.0
    python: str = ""
    setup: str = ""
    ssh: list[str] = msgspec.field(default_factory=lambda: ["ssh"])
    sbatch: list[str] = []
    gpus: int = 0


class ClusterStatus(msgspec.Struct, kw_only=True):
    """What the supervisor reports.

    Attributes:
        peers: the state of each submitted peer, by name.
        has_worked: a peer has connected since the cluster was added.
        failures: in a row; `error` is the last.
        is_stopped: they were too many, so nothing is submitted.
    """

    peers: dict[str, str] = {}
    has_worked: bool = False
    failures: int = 0
    error: str = ""
    is_stopped: bool = False


class ClusterFolder:
    """The files of one cluster.

    Attributes:
        removal: exists once the owner has asked to remove the cluster.
    """

    def __init__(self, path: Path) -> None:
        self.path, self.profile = path, path.parents[1]
        self.lock, self.removal, self.log = path / "lock", path / "remove", path / "log.txt"

    def settings(self) -> ClusterSettings | None:
        """None if they are missing or damaged."""
        return self._read("settings.json", ClusterSettings)

    def status(self) -> ClusterStatus:
        """The last report."""
        return self._read("status.json", ClusterStatus) or ClusterStatus()

    def save(self, content: ClusterSettings | ClusterStatus) -> None:
        """Raises TrustError."""
        name = "settings.json" if isinstance(content, ClusterSettings) else "status.json"
        save_private(self.path / name, msgspec.json.encode(content))

    def offer(self, node: ClusterNode | None) -> None:
        """Let jobs wait for such a peer, or for none. Raises TrustError and OSError."""
        if node is None:
            (self.path / NODE_FILE).unlink(missing_ok=True)
        elif node != self._read(NODE_FILE, ClusterNode):
            save_private(self.path / NODE_FILE, msgspec.json.encode(node))

    def start_supervisor(self) -> subprocess.Popen[bytes]:
        """It exits at once if one is running. Raises OSError."""
        command = [sys.executable, "-P", "-m", "meshwit.client.clusters.supervisor", str(self.path.absolute())]
        with self.log.open("wb") as log:
            return subprocess.Popen(
                command,
                cwd=Path.home(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                **SYSTEM.python_options(os.environ),
            )

    def _read[T](self, name: str, kind: type[T]) -> T | None:
        try:
            return msgspec.json.decode((self.path / name).read_bytes(), type=kind)
        except OSError, msgspec.MsgspecError:
            return None


def cluster_folders(profile: Path) -> list[ClusterFolder]:
    """The clusters of a peer."""
    return [ClusterFolder(each.parent) for each in sorted(profile.glob("clusters/*/settings.json"))]
