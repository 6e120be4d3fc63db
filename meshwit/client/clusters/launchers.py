"""Runs the scripts of temporary peers on each kind of cluster. Methods raise whatever the cluster's client raises."""

import inspect
import math
import os
import re
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple, Protocol

from meshwit.client.clusters import script_runner
from meshwit.client.clusters.cluster_files import ClusterSettings
from meshwit.client.clusters.peer_script import PYTHON_VARIABLE
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

_distributed, _ray = lazy_module("distributed"), lazy_module("ray")

_SSH_OPTIONS: Final = ("-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15", "--")
_CLEAR_FILTERS: Final = r"unset SQUEUE_ALL $(env | sed -n -E 's/^((SQUEUE|SCANCEL)_[A-Z_]*)=.*/\1/p')"
"""Removes the variables with which a login profile hides jobs."""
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


def _remote_call(script: str, dask_key: str = "") -> Callable[[], str]:
    """A call of `run_in_worker` whose pickle holds only strings and names of the standard library."""
    names = {"source": inspect.getsource(script_runner), "arguments": (script, PYTHON_VARIABLE, dask_key)}
    return partial(eval, "exec(source, globals()) or run_in_worker(*arguments)", names)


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
        run = partial(script_runner.run_script, command, script, PYTHON_VARIABLE, dict(SYSTEM.own_group_options))
        self._tasks[name] = self._threads.submit(run, stop.is_set), stop.set


class DaskLauncher(_FutureLauncher):
    """Each peer occupies one thread of a worker."""

    def __init__(self, settings: ClusterSettings) -> None:
        super().__init__(settings)
        self._client = _distributed.Client(settings.addresses[0], timeout=15, set_as_default=False)

    def submit(self, name: str, script: str) -> None:
        key = f"meshwit-{name}"
        future = self._client.submit(_remote_call(script, key), key=key, retries=0)
        self._tasks[name] = future, future.cancel


class RayLauncher(_FutureLauncher):
    """Each peer is a task that reserves a CPU per slot, and its GPUs."""

    def __init__(self, settings: ClusterSettings) -> None:
        super().__init__(settings)
        _ray.init(settings.addresses[0], ignore_reinit_error=True, log_to_driver=False)

    def submit(self, name: str, script: str) -> None:
        def meshwit_peer(run: Callable[[], str]) -> str:  # Ray keeps a task's function, but not its arguments
            return run()

        remote = _ray.remote(num_cpus=self._settings.slots, num_gpus=self._settings.gpus, max_retries=0)(meshwit_peer)
        task = remote.remote(_remote_call(script))
        self._tasks[name] = task.future(), partial(_ray.cancel, task)


class SlurmLauncher:
    """Each peer is a batch job, submitted here or on a login node. Its log is in the home folder until it ends."""

    poll_s = 15.0

    def __init__(self, settings: ClusterSettings) -> None:
        self._settings = settings
        self._jobs: dict[str, tuple[str, str]] = {}
        """The id and the cluster of each peer's job; the cluster is empty for the default one."""

    def submit(self, name: str, script: str) -> None:
        settings, job = self._settings, self._job_name(name)
        options = [*settings.sbatch, "--parsable", f"--job-name={job}", "--nodes=1", "--ntasks=1", "--no-requeue"]
        options += [f"--cpus-per-task={settings.slots}", f"--time={math.ceil(settings.wall_s / 60)}"]
        options += [f"--gres=gpu:{settings.gpus}"] if settings.gpus else []
        printed = self._shell(f'sbatch {shlex.join(options)} --output="$HOME"/.{job}.log', script)
        if not (found := re.findall(r"(?m)^(\d+)(?:;([\w.-]+))?$", printed)):  # a login profile may print too
            self.cancel(name)
            raise OSError(f"sbatch printed no job id: {printed.strip()}")
        self._jobs[name] = found[-1]

    def poll(self) -> dict[str, LaunchState]:
        listed = {}
        for cluster in {cluster for _, cluster in self._jobs.values()}:
            # `--jobs` fails for a single id that Slurm has forgotten.
            query = f'squeue --noheader --all --user="$(id -un)"{_clusters_option(cluster)} --format="%i %T %r"'
            for number, state, reason in re.findall(r"(?m)^ *(\d+) (\w+) ?(.*)$", self._shell(query)):
                listed[number, cluster] = f"queued ({reason})" if state == "PENDING" and reason != "None" else STARTING
        states = {}
        for name, submitted in list(self._jobs.items()):
            if submitted in listed:
                states[name] = LaunchState(listed[submitted])
            else:
                log = f"~/.{self._job_name(name)}.log"
                states[name] = LaunchState(self._shell(f"tail -n 20 {log}; rm -f {log}"), True)
                del self._jobs[name]
        return states

    def cancel(self, name: str) -> None:
        # A supervisor that was killed took the ids with it, but the names are unique too.
        number, cluster = self._jobs.get(name, ("", ""))
        for target in [cluster] if number else self._requested_clusters():
            scancel = f'scancel --user="$(id -un)" --name={self._job_name(name)}{_clusters_option(target)}'
            # A plain `scancel` would also signal the peer's programs, which would then count as failed.
            self._shell(f"{scancel} --state=PENDING && {scancel} --state=RUNNING --batch --signal=TERM")
        self._shell(f"rm -f ~/.{self._job_name(name)}.log")
        self._jobs.pop(name, None)

    def _requested_clusters(self) -> list[str]:
        found = re.findall(r"(?:^| )(?:--clusters?[= ]|-M ?)([\w.,-]+)", " ".join(self._settings.sbatch))
        return found[-1].split(",") if found else [""]

    def _job_name(self, name: str) -> str:
        return f"meshwit-{name}-{self._settings.tag}"

    def _shell(self, line: str, given: str = "") -> str:
        login, command = self._settings.addresses, ["sh", "-c", whole := f"{_CLEAR_FILTERS}; {line}"]
        if login:
            command = [*self._settings.ssh, *_SSH_OPTIONS, login[0], shlex.join(["bash", "-lc", whole])]
        environment = {**os.environ, PYTHON_VARIABLE: sys.executable}
        done = subprocess.run(command, input=given.encode(), capture_output=True, env=environment, timeout=60)
        if done.returncode:
            raise OSError(done.stderr.decode(errors="replace").strip() or f"{line} failed")
        return done.stdout.decode(errors="replace")


def _clusters_option(cluster: str) -> str:
    return f" --clusters={cluster}" if cluster else ""


LAUNCHERS: Final[dict[str, Callable[[ClusterSettings], Launcher]]] = {
    "slurm": SlurmLauncher,
    "dask": DaskLauncher,
    "ray": RayLauncher,
    "ssh": SshLauncher,
}
