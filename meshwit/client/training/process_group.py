"""Starts the processes of a training on several devices, and restarts them if a device is lost.

Each device runs its processes within one Python call, so resources, packages and files are those of any other call.
"""

import itertools
import math
import os
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future, wait
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import known_gpus
from meshwit.client.connection.control_client import first_peer
from meshwit.client.device.peer_names import device_requirement
from meshwit.client.executor.executor import Executor
from meshwit.client.training.cluster_demand import list_growing_clusters
from meshwit.client.training.training_plan import TrainingPlan
from meshwit.client.training.training_script import TrainingScript
from meshwit.environments.descriptions import CallerPython
from meshwit.events import FOR_CLUSTER
from meshwit.model.display_text import count_text, list_some, one_line
from meshwit.model.job_options import JobOptions
from meshwit.model.job_variables import IN_RUN_VARIABLE
from meshwit.peer.control.views import PeerView
from meshwit.peer.protocol.stream_needs import parse_timeout
from meshwit.pycall.training.ranks import POLL_S, Endpoint, RankSet, run_ranks, survey
from meshwit.requirements.resources import device_supply
from meshwit.workspace.ahead.file_capture import LOGS_PREFIX
from meshwit.workspace.attempt_log import AttemptLog

LOSS_NOTICED_S: Final = 15.0
"""Time for the mesh to find that a device is gone, after its partners have failed."""
CHECK_S: Final = 0.5
CLUSTER_POLL_S: Final = 2.0
SHOWN_MAX: Final = 10


class TrainingError(Exception):
    """A training failed, or too few devices can run it."""


class _Member(NamedTuple):
    device: PeerView
    endpoint: Endpoint
    processes: int


class StoredTraining(NamedTuple):
    """The job for which a group runs.

    Attributes:
        starts: the number of earlier terms.
        python: the submitter's, if this is another device.
    """

    job: str = ""
    starts: int = 0
    python: CallerPython | None = None


_NOT_STORED: Final = StoredTraining()


def run_training(
    plan: TrainingPlan, script: TrainingScript, report: Callable[[str], None], stored: StoredTraining = _NOT_STORED
) -> list[str]:
    """Run a training in the current directory, and return the device of each rank. Raises as `meshwit.train`."""
    options, lost = plan.options, set[str]()
    losses = failures = 0
    while losses <= plan.restarts:
        with (
            tempfile.TemporaryDirectory("", LOGS_PREFIX + stored.job, ".", ignore_cleanup_errors=True) as logs,
            Executor(local=plan.local) as executor,
        ):
            streams = executor._streams
            streams.declared, streams.sent_python, streams.part_of = script.needs, stored.python, stored.job
            streams.queue = JobOptions(options.title, options.priority) if options.title or options.priority else None
            attempt = _Attempt(executor, script, plan, report)
            may_shrink = losses or stored.starts
            members = attempt.gather(plan.min_processes if may_shrink else plan.processes or plan.min_processes, lost)
            try:
                if not (lost := attempt.run(members, Path(Path(logs).name), stored.starts + losses + failures, lost)):
                    return [each.device.name for each in members for _ in range(each.processes)]
                losses += 1
            except TrainingError as error:
                if (failures := failures + 1) > options.retries:
                    raise
                report(str(error))
            finally:
                executor.cancel()
    raise TrainingError(f"{', '.join(sorted(lost))} was lost after {count_text(plan.restarts, 'restart')}")


class _Attempt:
    def __init__(
        self, executor: Executor, script: TrainingScript, wanted: TrainingPlan, report: Callable[[str], None]
    ) -> None:
        self._executor, self._script, self._wanted = executor, script, wanted
        self._report = cache(report)  # each message once
        self._peer = None if executor.here else first_peer()

    def gather(self, processes_min: int, excluded: Collection[str]) -> list[_Member]:
        """Choose the members, and wait for peers of clusters if there are too few. Raises TrainingError."""
        options, demand = self._wanted.options, None
        while True:
            online = self._online_peers()
            members = self._choose(online, excluded)  # its calls also keep idle cluster peers from leaving
            if (room := sum(member.processes for member in members)) >= processes_min:
                if demand is not None:
                    demand.close()
                return members
            names = [member.device.name for member in members]
            clusters = self._peer and list_growing_clusters(self._peer.folder, options.requires, online, names)
            if not clusters:
                problem = f"the suitable devices have room for {room} of {processes_min} processes"
                raise TrainingError(problem + _describe_absent(excluded))
            self._report(f"waiting {FOR_CLUSTER} {' or '.join(clusters)}: room for {room} of {processes_min} processes")
            missing = (self._wanted.processes or processes_min) - room
            demand = self._executor._streams.announce(missing * max(1, options.cores))
            time.sleep(CLUSTER_POLL_S)

    def _choose(self, online: Sequence[PeerView], excluded: Collection[str]) -> list[_Member]:
        """Spread the processes over the fastest suitable devices. This device comes first if it takes part."""
        devices = sorted((each for each in online if each.name not in excluded), key=lambda each: -each.score)
        for member in list(devices):
            is_near = member.me or member.route in ("local", "")
            if not (is_near and self._wanted.capacity(member)):
                devices.remove(member)
                reason = "has too few slots or GPUs, or lacks a resource" if is_near else "is on another network"
                self._report(f"{member.name} is left out: it {reason}")
        towards = next((each.address.rpartition(":")[0].strip("[]") for each in devices if not each.me), "127.0.0.1")
        surveys = {each.name: self._executor_on(each).submit(survey, towards, self._script.modules) for each in devices}
        self._await_surveys(surveys, {each.name for each in online})
        for name, future in surveys.items():
            if not future.done() or future.exception():
                devices = [each for each in devices if each.name != name]
                self._report(f"{name} is left out: {_reason(future, name)}")
        system = choose_system(devices, self._wanted.capacity, self._wanted.processes)
        for device in [device for device in devices if _system(device) != system]:
            devices.remove(device)
            self._report(f"{device.name} is left out: PyTorch cannot connect {_system(device)} with {system}")
        rounds = range(max(map(self._wanted.capacity, devices), default=0))
        places = [each.name for turn in rounds for each in devices if turn < self._wanted.capacity(each)]
        places = places[: self._wanted.processes or (None if self._wanted.options.gpus else len(devices))]
        chosen = sorted((each for each in devices if each.name in places), key=lambda each: not each.me)
        return [_Member(each, surveys[each.name].result(), places.count(each.name)) for each in chosen]

    def _await_surveys(self, surveys: dict[str, Future[Endpoint]], known: set[str]) -> None:
        """Wait until each surveyed device has answered or gone offline.

        A cluster peer that arrives meanwhile gets an empty call. If it left without any work, its cluster would start
        no further peer for this job, and the training would wait forever.
        """
        while True:
            online = self._online_peers()
            waiting = [call for device in online if (call := surveys.get(device.name)) and not call.done()]
            if not waiting:
                return
            for device in online:
                if device.name not in known and "cluster" in device.capabilities:
                    known.add(device.name)
                    self._executor_on(device).submit(int)
            wait(waiting, CHECK_S)

    def run(self, members: Sequence[_Member], logs: Path, restart: int, absent: Collection[str]) -> set[str]:
        """Run the group without the devices that were lost last; returns those lost now. Raises TrainingError."""
        shares = ", ".join(f"{each.processes} on {each.device.name}" for each in members)
        if viewing := ", ".join(member.device.name for member in members if member.endpoint.has_view):
            shares += f"; with a file view on {viewing}"
        if restart:
            self._report(f"restarting the processes{_describe_absent(absent)}: {shares}")
        else:
            streams = self._executor._streams
            AttemptLog(streams.part_of or streams.job or streams.id).add_notes([f"processes at the start: {shares}"])
        copying = [member.device.name for member in members if not (member.device.me or member.endpoint.has_view)]
        files, left_out = self._script.files(is_restart=restart > 0) if copying else ([], [])
        if left_out:
            names = list_some(left_out, SHOWN_MAX)
            self._report(f"{', '.join(copying)} will not get {names}: send what the script needs with --with")
        outputs = [_Output(logs / str(place)) for place in range(len(members))]
        calls = {
            member.device.name: self._start(members, at, files, outputs[at].file, restart)
            for at, member in enumerate(members)
        }
        failure, failed_at, started = "", 0.0, {each.device.name: _start_time(each.device) for each in members}
        deadline = time.monotonic() + (parse_timeout(self._wanted.options) or math.inf)
        try:
            for turn in itertools.count():
                is_over = not wait(calls.values(), POLL_S).not_done
                for output in outputs:
                    output.show()
                if not failure and (failure := next(filter(None, itertools.starmap(_failure, calls.items())), "")):
                    failed_at = time.monotonic()
                if is_over and not failure:
                    break
                if time.monotonic() > deadline:
                    raise TrainingError(
                        failure or f"the processes have exceeded the timeout of {self._wanted.options.timeout}"
                    )
                if failure or turn % round(CHECK_S / POLL_S) == 0:
                    online = {each.name for each in self._online_peers() if _start_time(each) == started.get(each.name)}
                    if lost := {
                        name
                        for name, call in calls.items()
                        if name not in online and (not call.done() or call.exception())
                    }:
                        return lost
                if failure and (is_over or time.monotonic() - failed_at > LOSS_NOTICED_S):
                    raise TrainingError(failure)
        finally:
            for output in outputs:
                output.show(is_last=True)
        return set()

    def _start(self, members: Sequence[_Member], place: int, files: list[str], log: Path, restart: int) -> Future[Any]:
        (device, endpoint, count), master = members[place], members[0].endpoint
        size, cores = sum(each.processes for each in members), self._wanted.options.cores or device.slots // count
        variables: dict[str, object] = {
            "MASTER_ADDR": master.address,
            "MASTER_PORT": master.port,
            "WORLD_SIZE": size,
            "ROLE_WORLD_SIZE": size,
            "LOCAL_WORLD_SIZE": count,
            "GROUP_RANK": place,
            "GROUP_WORLD_SIZE": len(members),
            "TORCHELASTIC_RESTART_COUNT": restart,
            "TORCHELASTIC_RUN_ID": "meshwit",
            IN_RUN_VARIABLE: 1,
        }
        defaults = {f"{each}_NUM_THREADS": str(cores) for each in ("OMP", "MKL", "OPENBLAS")}
        defaults |= {
            f"{backend}_SOCKET_IFNAME": endpoint.interface for backend in ("GLOO", "NCCL", "TP") if endpoint.interface
        }
        variables |= {name: os.environ.get(name, value) for name, value in defaults.items()}
        first = sum(each.processes for each in members[:place])
        ranks = RankSet(
            self._script.arguments,
            first,
            count,
            {name: str(value) for name, value in variables.items()},
            files,
            log.as_posix(),
            search_path=self._script.search_path,
            archive=self._script.archive,
            since_ns=self._script.began_ns,
        )
        taken = self._wanted.resources
        executor = self._executor_on(device).options(
            cores=cores * count,
            memory=taken.memory_bytes * count,
            gpus=taken.gpus * count,
            resources={name: amount * count for name, amount in taken.named},
        )
        return executor.submit(run_ranks, ranks)

    def _executor_on(self, device: PeerView) -> Executor:
        conditions = device_requirement(device.name) if self._peer else "", self._wanted.options.requires
        return self._executor.options(requires=" and ".join(f"({each})" for each in conditions if each))

    def _online_peers(self) -> list[PeerView]:
        if self._peer is None:
            gpus = len(device_supply({}, known_gpus().found).gpus) if self._wanted.options.gpus else 0
            return [PeerView(name="this device", me=True, slots=usable_cores(), capabilities={"resource.gpu": gpus})]
        return [each for each in self._peer.peers() if (each.me or each.own) and each.state in ("alive", "suspect")]


def choose_system(devices: Sequence[PeerView], capacity: Callable[[PeerView], int], processes: int) -> str:
    """The operating system for a group: one whose devices have room for the processes, and then the fastest."""

    def rank(system: str) -> tuple[int, float, bool]:
        group = [device for device in devices if _system(device) == system]
        room = min(processes, sum(map(capacity, group)))
        return room, sum(device.score for device in group), any(device.me for device in group)

    return max(map(_system, devices), key=rank, default="")


def _describe_absent(lost: Collection[str]) -> str:
    return f" without {', '.join(sorted(lost))}" if lost else ""


def _system(device: PeerView) -> str:
    return str(device.capabilities.get("os", ""))


def _start_time(device: PeerView) -> object:
    return device.capabilities.get("peer.started")


def _reason(call: Future[Any], name: str) -> str:
    """Why a call on one device failed, without what the message says about the other devices."""
    lines = str(call.exception() if call.done() else "it is offline").replace("; ", "\n").splitlines() or [""]
    lines = [line.removeprefix("no peer can run `Python.CallPickled`: ") for line in lines]
    return one_line(
        next(
            (each.partition(name)[2].lstrip(": ") for each in lines[::-1] if f"{name} " in each and "peer" not in each),
            lines[0],
        ),
        400,
    )


def _failure(name: str, call: Future[Any]) -> str:
    if not call.done():
        return ""
    if call.exception():
        return f"{name}: {_reason(call, name)}"
    rank, code = call.result()
    return f"rank {rank} on {name} ended with exit code {code}" if code else ""


class _Output:
    """Prints the complete lines that a device has appended to a file."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self._position = 0
        file.touch()

    def show(self, *, is_last: bool = False) -> None:
        with self.file.open("rb") as file:
            file.seek(self._position)
            data = file.read()
        if data := data if is_last else data[: max(data.rfind(b"\n"), data.rfind(b"\r")) + 1]:
            self._position += len(data)
            print(data.decode(errors="replace"), end="", flush=True)
