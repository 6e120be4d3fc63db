"""Runs the scripts of temporary peers on each kind of cluster. Methods raise whatever the cluster's client raises."""

from __future__ import annotations

import math
import os
import shlex
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from meshwit.client.clusters.cluster_files import ClusterSettings
from meshwit.client.clusters.peer_script import PYTHON_VARIABLE
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

_distributed, _ray = lazy_module("distributed"), lazy_module("ray")

_SSH_OPTIONS: Final = ("-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15", "--")
STARTING: Final = "starting"


class LaunchState(NamedTuple):
    """What a submitted script is doing, or the end of its output."""

    text: str = STARTING
    has_ended: bool = False


class Launcher(Protocol):
    """One cluster. Peers are known by name."""

    poll_s: float
    """Minimum time between calls of `poll` while peers are connected or queued."""

    def submit(self, name: str, script: str) -> None:
        """Start a script when the cluster has room."""

    def poll(self) -> dict[str, LaunchState]:
        """The state of each script. An end is reported once."""

    def cancel(self, name: str) -> None:
        """End a script, and leave nothing of it behind."""


def _script_runner(command: list[str], script: str, is_cancelled: Callable[[], bool] = bool) -> Callable[[], str]:
    """A nested function is pickled by value, so a worker without meshwit can still report that."""
    group = dict(SYSTEM.own_group_options)  # Ray kills a worker's group, which would leave the peer's files behind

    def run_peer() -> str:
        last: deque[bytes] = deque(maxlen=20)
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(
            command, bufsize=0, env={**os.environ, PYTHON_VARIABLE: sys.executable}, **pipes, **group
        ) as process:
            assert process.stdin and process.stdout
            try:
                process.stdin.write(script.encode())
                process.stdin.close()
            except BrokenPipeError:
                pass
            for line in process.stdout:  # a peer writes one each second, and leaves when that fails
                last += [line] if line.strip() else []
                if is_cancelled():
                    process.terminate()
                    break
        return b"".join(last).decode(errors="replace")

    return run_peer


class _FutureLauncher:
    poll_s = 0.0

    def __init__(self, settings: ClusterSettings) -> None:
        self._settings = settings
        self._tasks: dict[str, tuple[Future[str], Callable[[], object]]] = {}

    def poll(self) -> dict[str, LaunchState]:
        states = dict.fromkeys(self._tasks, LaunchState())
        for name in [name for name, (future, _) in self._tasks.items() if future.done()]:
            try:
                states[name] = LaunchState(self._tasks.pop(name)[0].result(), True)
            except Exception as reason:
                states[name] = LaunchState(f"{type(reason).__name__}: {reason}", True)
        return states

    def cancel(self, name: str) -> None:
        if name in self._tasks:
            self._tasks.pop(name)[1]()


class SshLauncher(_FutureLauncher):
    """One peer per host, for as long as its connection lasts. Hosts take turns, so a broken one blocks no other."""

    def __init__(self, settings: ClusterSettings) -> None:
        super().__init__(settings)
        self._threads = ThreadPoolExecutor(2 * len(settings.addresses))
        self._hosts = dict.fromkeys(settings.addresses, "")

    def submit(self, name: str, script: str) -> None:
        host, stop = next(host for host, user in self._hosts.items() if user not in self._tasks), threading.Event()
        del self._hosts[host]
        self._hosts[host] = name
        command = [*self._settings.ssh, *_SSH_OPTIONS, host, "bash"]
        self._tasks[name] = self._threads.submit(_script_runner(command, script, stop.is_set)), stop.set


class DaskLauncher(_FutureLauncher):
    """Each peer occupies one thread of a worker."""

    def __init__(self, settings: ClusterSettings) -> None:
        super().__init__(settings)
        self._client = _distributed.Client(settings.addresses[0], timeout=15, set_as_default=False)

    def submit(self, name: str, script: str) -> None:
        key, get_worker = f"meshwit-{name}", _distributed.get_worker

        def is_cancelled() -> bool:  # Dask cannot interrupt a running task
            return getattr(get_worker().state.tasks.get(key), "state", "") != "executing"

        future = self._client.submit(_script_runner(["bash"], script, is_cancelled), key=key, retries=0)
        self._tasks[name] = future, future.cancel


class RayLauncher(_FutureLauncher):
    """Each peer is a task that reserves a CPU per slot."""

    def __init__(self, settings: ClusterSettings) -> None:
        super().__init__(settings)
        _ray.init(settings.addresses[0], ignore_reinit_error=True, log_to_driver=False)

    def submit(self, name: str, script: str) -> None:
        def meshwit_peer(run: Callable[[], str]) -> str:  # Ray keeps a task's function, but not its arguments
            return run()

        remote = _ray.remote(num_cpus=self._settings.slots, max_retries=0)(meshwit_peer)
        task = remote.remote(_script_runner(["bash"], script))
        self._tasks[name] = task.future(), partial(_ray.cancel, task)


class SlurmLauncher:
    """Each peer is a batch job, submitted here or on a login node. Its log is in the home folder until it ends."""

    poll_s = 15.0

    def __init__(self, settings: ClusterSettings) -> None:
        self._settings = settings
        self._names: set[str] = set()

    def submit(self, name: str, script: str) -> None:
        settings, job = self._settings, self._job(name)
        options = [
            *settings.sbatch, f"--job-name={job}", "--nodes=1", "--ntasks=1", f"--cpus-per-task={settings.slots}",
            f"--time={math.ceil(settings.wall_s / 60)}", "--no-requeue",
        ]  # fmt: skip
        self._shell(f'sbatch {shlex.join(options)} --output="$HOME"/.{job}.log', script)
        self._names.add(name)

    def poll(self) -> dict[str, LaunchState]:
        lines = self._shell('squeue --noheader --user="$(id -un)" --format="%j %T %r"').splitlines()
        listed = {job: rest for job, _, rest in (each.strip().partition(" ") for each in lines)}
        states = {}
        for name in list(self._names):
            state, _, reason = listed.get(job := self._job(name), "").partition(" ")
            if state:
                states[name] = LaunchState(
                    f"queued ({reason})" if state == "PENDING" and reason != "None" else STARTING
                )
            else:
                states[name] = LaunchState(self._shell(f"tail -n 20 ~/.{job}.log; rm -f ~/.{job}.log"), True)
                self._names.remove(name)
        return states

    def cancel(self, name: str) -> None:
        # A plain `scancel` would also signal the peer's programs, which would then count as failed.
        scancel = f'scancel --user="$(id -un)" --name={self._job(name)}'
        both = f"{scancel} --state=PENDING && {scancel} --state=RUNNING --batch --signal=TERM"
        self._shell(f"{both} && rm -f ~/.{self._job(name)}.log")
        self._names.discard(name)

    def _job(self, name: str) -> str:
        return f"meshwit-{name}-{self._settings.tag}"

    def _shell(self, line: str, given: str = "") -> str:
        login, command = self._settings.addresses, ["sh", "-c", line]
        if login:
            command = [*self._settings.ssh, *_SSH_OPTIONS, login[0], shlex.join(["bash", "-lc", line])]
        environment = {**os.environ, PYTHON_VARIABLE: sys.executable}
        done = subprocess.run(command, input=given.encode(), capture_output=True, env=environment, timeout=60)
        if done.returncode:
            raise OSError(done.stderr.decode(errors="replace").strip() or f"{line} failed")
        return done.stdout.decode(errors="replace")


LAUNCHERS: Final[dict[str, Callable[[ClusterSettings], Launcher]]] = {
    "slurm": SlurmLauncher, "dask": DaskLauncher, "ray": RayLauncher, "ssh": SshLauncher,
}  # fmt: skip
