"""The process that manages one cluster for the peer of this device. Shell.

It keeps the clusters' client libraries out of the peer, and ends its peers when that peer stops.
"""

import contextlib
import math
import re
import secrets
import signal
import sys
import time
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client.clusters.cluster_files import ClusterFolder, ClusterSettings
from meshwit.client.clusters.launchers import LAUNCHERS, Launcher
from meshwit.client.clusters.peer_script import UNUSED, WORKED, PeerOrder, peer_script
from meshwit.client.clusters.scaling import CONNECTED, QUEUED_S_MAX, Scaling
from meshwit.client.connection.control_client import ControlClient, OtherVersionError
from meshwit.events import FOR_CLUSTER
from meshwit.model.display_text import one_line
from meshwit.model.job_options import limited_guest
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import PeerView
from meshwit.peer.jobs.queue.cluster_nodes import ClusterNode
from meshwit.peer.trust.file_lock import FileLock
from meshwit.peer.trust.join_tokens import read_token
from meshwit.peer.trust.temporary_members import temporary_member

TURN_S: Final = 1.0
PEER_GONE_S: Final = 30.0
"""The peer may be restarting."""
LEAVE_WITHIN_S: Final = 40.0
_ONLINE: Final = ("alive", "suspect")


class Supervisor:
    """Performs the decisions of `Scaling`.

    Attributes:
        is_outdated: it has ended because its peer was updated to another protocol.
    """

    def __init__(self, folder: ClusterFolder, settings: ClusterSettings) -> None:
        self._folder, self._settings, self._status = folder, settings, folder.status()
        self._scaling = Scaling(settings, self._status)
        self._launcher: Launcher | None = None
        self._polled_at = -math.inf
        self._saved = b""
        self.is_outdated = False

    def run(self) -> bool:
        """Supervise until the cluster is removed or the peer stops. False if peers may remain on the cluster."""
        self._withdraw(list(self._status.peers))  # those of a supervisor that was killed
        answered_at, has_worked = time.monotonic(), False
        with contextlib.suppress(KeyboardInterrupt):
            while not self._folder.removal.exists() and time.monotonic() - answered_at < PEER_GONE_S:
                try:
                    self._run_round(self._client())
                except OtherVersionError:
                    self.is_outdated = has_worked
                    break
                except PeerError:
                    pass  # it may be restarting
                else:
                    answered_at, has_worked = time.monotonic(), True
                time.sleep(TURN_S)
        if self._folder.removal.exists():
            self._folder.offer(None)
        self._withdraw(list(self._status.peers))
        until = time.monotonic() + LEAVE_WITHIN_S
        with contextlib.suppress(PeerError):
            while self._forget_departed(self._client()) and time.monotonic() < until:
                time.sleep(TURN_S / 4)
        return not self._status.peers

    def _client(self) -> ControlClient:
        if (runtime := runtime_file.read(self._folder.profile)) is None:
            raise PeerError("the peer is not running")
        return ControlClient(self._folder.profile, runtime)

    def _run_round(self, client: ControlClient) -> None:
        nodes = [each for each in self._forget_departed(client) if each.own]
        online = {each.name for each in nodes}
        if self._status.is_stopped:
            self._folder.offer(None)
        elif nodes:
            self._folder.offer(ClusterNode(nodes[0].capabilities, nodes[0].controllers))
        for name in online & self._status.peers.keys():
            self._scaling.record_connection(name)
        self._poll(online)
        own = {each.id for each in client.peers() if each.own or each.me}
        jobs = [
            job
            for job in client.queue().jobs
            if job.state == "running" and job.submitter_id in own and not limited_guest(job)
        ]
        dependent = {each.id for each in jobs if each.waiting.startswith(FOR_CLUSTER)}
        tasks = {
            job.id: max(job.total - job.done - job.slots, job.id in dependent)  # single calls have no total
            for job in jobs
        }
        count, withdrawn = self._scaling.decide(tasks, time.monotonic(), dependent)
        self._withdraw(withdrawn)
        for _ in range(count):
            if not self._submit(client):
                break
        self._save()

    def _forget_departed(self, client: ControlClient) -> list[PeerView]:
        """Returns this cluster's other peers."""
        name = re.compile(rf"{re.escape(self._settings.name)}-{self._settings.tag[:2]}[0-9a-f]{{4}}")
        ours = [each for each in client.peers() if name.fullmatch(each.name)]
        for peer in ours:
            if peer.state not in _ONLINE and peer.name not in self._status.peers:
                with contextlib.suppress(PeerError):
                    client.forget(peer.id)
        return [each for each in ours if each.state in _ONLINE]

    def _submit(self, client: ControlClient) -> bool:
        settings = self._settings
        contacts = read_token(client.invite("token", 0.01, mine=True).text, time.time()).addresses
        name = f"{settings.name}-{settings.tag[:2]}{secrets.token_hex(2)}"
        self._scaling.record_submission(name, time.monotonic())
        self._save()
        try:
            member = temporary_member(self._folder.profile, name, QUEUED_S_MAX + settings.wall_s)
            order = PeerOrder(member, contacts, settings.name, settings.slots, settings.wall_s, settings.idle_s)
            self._ensure_launcher().submit(name, peer_script(settings, order))
        except Exception as reason:
            self._scaling.ended(name, time.monotonic(), error=one_line(str(reason) or repr(reason), 1000))
            self._launcher = self._launcher if self._status.peers else None  # the cluster may have restarted
            return False
        return True

    def _poll(self, online: set[str]) -> None:
        peers, now = self._status.peers, time.monotonic()
        is_steady = all(name in online or state.startswith("queued") for name, state in peers.items())
        if not (peers and self._launcher) or now - self._polled_at < self._launcher.poll_s / (1 if is_steady else 5):
            return
        self._polled_at = now
        try:
            states = self._launcher.poll()
        except Exception as reason:
            self._status.error = one_line(str(reason), 1000)
            return
        for name, (text, has_ended) in states.items():
            if has_ended and (WORKED in text or UNUSED in text):
                self._scaling.ended(name, now, has_worked=WORKED in text)
            elif has_ended:
                self._scaling.ended(
                    name, now, error=one_line(" ".join(text.splitlines()[-3:]), 1000) or "it ended without output"
                )
            elif peers[name] != CONNECTED:
                peers[name] = text

    def _withdraw(self, names: list[str]) -> None:
        for name in names:
            try:
                if self._launcher or self._settings.kind == "slurm":  # other peers end with their launcher
                    self._ensure_launcher().cancel(name)
                self._scaling.ended(name, time.monotonic())
            except Exception as reason:
                self._status.error = one_line(f"{name} cannot be cancelled: {reason}", 1000)
        self._save()

    def _ensure_launcher(self) -> Launcher:
        self._launcher = self._launcher or LAUNCHERS[self._settings.kind](self._settings)
        return self._launcher

    def _save(self) -> None:
        if (current := msgspec.json.encode(self._status)) != self._saved:
            self._folder.save(self._status)
            self._saved = current


def main() -> None:
    """Supervise the cluster whose folder is the argument, unless another process does."""
    folder = ClusterFolder(Path(sys.argv[1]))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if (settings := folder.settings()) and (lock := FileLock.take(folder.lock)):
        supervisor = Supervisor(folder, settings)
        is_clean = supervisor.run()
        lock.release()
        if supervisor.is_outdated:
            folder.start_supervisor()  # the one that the new peer started has found the lock taken
        sys.exit(not is_clean)


if __name__ == "__main__":
    main()
