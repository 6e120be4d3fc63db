"""Starts the processes of a training on several devices, and restarts them if a device is lost.

Each device runs its processes within one Python call, so resources, packages and files are those of any other call.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.bench.cores import usable_cores
from meshwit.bench.nvml import known_gpus
from meshwit.bench.resources import device_supply
from meshwit.client.connection.control_client import first_peer
from meshwit.client.console import log_warning
from meshwit.client.device.peer_names import only_on
from meshwit.client.executor.executor import Executor
from meshwit.client.training.training_script import TrainingScript
from meshwit.model.display_text import count_text, one_line
from meshwit.model.job_environment import IN_RUN_VARIABLE
from meshwit.peer.control.views import PeerView
from meshwit.pycall.training.ranks import POLL_S, Endpoint, RankSet, run_ranks, survey

LOSS_NOTICED_S: Final = 15.0
"""Time for the mesh to find that a device is gone, after its partners have failed."""
CHECK_S: Final = 0.5
SHOWN_MAX: Final = 10


class TrainingError(Exception):
    """A training failed, or too few devices can run it."""


class _Member(NamedTuple):
    device: PeerView
    endpoint: Endpoint
    processes: int


class _Wanted(NamedTuple):
    processes: int
    requires: str
    cores: int
    gpu: bool

    def capacity(self, device: PeerView) -> int:
        gpus = int(device.capabilities.get("resource.gpu", 0))
        return min(gpus if self.gpu else device.slots, device.slots // max(1, self.cores))


def train(
    script: str | Path,
    *arguments: object,
    processes: int = 0,
    min_processes: int = 1,
    cores: int = 0,
    gpu: bool = False,
    requires: str = "",
    include: Iterable[str | Path] = (),
    local: Iterable[str | Path] = (),
    restarts: int = 10,
    report: Callable[[str], None] = log_warning,
) -> list[str]:
    """Run a script that is written for `torchrun` on your devices, and return the device of each rank.

    Args:
        processes: the world size; by default one per device, or with `gpu` one per GPU.
        min_processes: the smallest group that continues after a device is lost.
        cores: per process; by default the processes of a device share all its slots.
        gpu: each process takes a GPU.
        include: further files and folders to send to devices that use copies.
        local: files and folders that are each device's own.
        restarts: how often the group may restart.
        report: receives messages about the group.

    Raises:
        TrainingError: a process failed, or too few devices are suitable.
        OSError, ValueError: the script or an argument is invalid.
        PeerError: the peer of this device was lost.
    """
    if min(processes, cores, restarts, min_processes - 1) < 0:
        raise ValueError("processes, cores and restarts cannot be negative, and min_processes is at least 1")
    source = TrainingScript(Path(script), list(map(str, arguments)), list(map(str, include)))
    local = list(local)
    wanted, lost = _Wanted(processes, requires, cores, gpu), set[str]()
    for restart in range(restarts + 1):
        with contextlib.ExitStack() as stack:
            logs = Path(
                stack.enter_context(tempfile.TemporaryDirectory("", ".meshwit-train-", ".", ignore_cleanup_errors=True))
            )
            executor = stack.enter_context(Executor(local=local))
            executor._streams.declared = source.needs
            attempt = _Attempt(executor, source, wanted, report)
            try:
                members = attempt.choose(min_processes if restart else processes or min_processes, lost)
                if not (lost := attempt.run(members, Path(logs.name), restart)):
                    return [each.device.name for each in members for _ in range(each.processes)]
            finally:
                executor.cancel()
        report(f"lost {', '.join(sorted(lost))}")
    raise TrainingError(f"a device was lost after {count_text(restarts, 'restart')}")


class _Attempt:
    def __init__(
        self, executor: Executor, script: TrainingScript, wanted: _Wanted, report: Callable[[str], None]
    ) -> None:
        self._executor, self._script, self._wanted, self._report = executor, script, wanted, report
        self._peer = None if executor.here else first_peer()

    def choose(self, processes_min: int, excluded: Collection[str]) -> list[_Member]:
        """Spread the processes over the fastest suitable devices. This device comes first if it takes part."""
        devices = sorted((each for each in self._online() if each.name not in excluded), key=lambda each: -each.score)
        for each in list(devices):
            is_near = each.me or each.route in ("local", "")
            if not (is_near and self._wanted.capacity(each)):
                devices.remove(each)
                self._report(
                    f"{each.name} is left out: it {'has too few slots or GPUs' if is_near else 'is on another network'}"
                )
        towards = next((each.address.rpartition(":")[0].strip("[]") for each in devices if not each.me), "127.0.0.1")
        surveys = {each.name: self._on(each).submit(survey, towards, self._script.modules) for each in devices}
        while waiting := [call for one in self._online() if (call := surveys.get(one.name)) and not call.done()]:
            wait(waiting, CHECK_S)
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
        places = places[: self._wanted.processes or (None if self._wanted.gpu else len(devices))]
        if len(places) < processes_min:
            raise TrainingError(f"the suitable devices have room for {len(places)} of {processes_min} processes")
        chosen = sorted((each for each in devices if each.name in places), key=lambda each: not each.me)
        return [_Member(each, surveys[each.name].result(), places.count(each.name)) for each in chosen]

    def run(self, members: Sequence[_Member], logs: Path, restart: int) -> set[str]:
        """Run the group; returns the devices that were lost. Raises TrainingError."""
        shares = ", ".join(f"{each.processes} on {each.device.name}" for each in members)
        if viewing := ", ".join(member.device.name for member in members if member.endpoint.has_view):
            shares += f"; with a file view on {viewing}"
        self._report(f"{'restarting' if restart else 'starting'} the processes: {shares}")
        copying = [member.device.name for member in members if not (member.device.me or member.endpoint.has_view)]
        files, left_out = self._script.files(is_restart=restart > 0) if copying else ([], [])
        if left_out:
            names = ", ".join(left_out[:SHOWN_MAX]) + f" and {len(left_out) - SHOWN_MAX} more" * bool(
                left_out[SHOWN_MAX:]
            )
            self._report(f"{', '.join(copying)} will not get {names}: send what the script needs with --with")
        outputs = [_Output(logs / str(place)) for place in range(len(members))]
        calls = {
            each.device.name: self._start(members, at, files, outputs[at].file, restart)
            for at, each in enumerate(members)
        }
        failure, failed_at, started = "", 0.0, {each.device.name: _started(each.device) for each in members}
        try:
            for turn in itertools.count():
                is_over = not wait(calls.values(), POLL_S).not_done
                for each in outputs:
                    each.show()
                if not failure and (failure := next(filter(None, itertools.starmap(_failure, calls.items())), "")):
                    failed_at = time.monotonic()
                if is_over and not failure:
                    break
                if failure or turn % round(CHECK_S / POLL_S) == 0:
                    online = {each.name for each in self._online() if _started(each) == started.get(each.name)}
                    if lost := {
                        name
                        for name, call in calls.items()
                        if name not in online and (not call.done() or call.exception())
                    }:
                        return lost
                if failure and (is_over or time.monotonic() - failed_at > LOSS_NOTICED_S):
                    raise TrainingError(failure)
        finally:
            for each in outputs:
                each.show(is_last=True)
        return set()

    def _start(self, members: Sequence[_Member], place: int, files: list[str], log: Path, restart: int) -> Future[Any]:
        (device, endpoint, count), master = members[place], members[0].endpoint
        size, cores = sum(each.processes for each in members), self._wanted.cores or device.slots // count
        variables: dict[str, object] = {
            "MASTER_ADDR": master.address, "MASTER_PORT": master.port, "WORLD_SIZE": size, "ROLE_WORLD_SIZE": size,
            "LOCAL_WORLD_SIZE": count, "GROUP_RANK": place, "GROUP_WORLD_SIZE": len(members),
            "TORCHELASTIC_RESTART_COUNT": restart, "TORCHELASTIC_RUN_ID": "meshwit", IN_RUN_VARIABLE: 1,
        }  # fmt: skip
        defaults = {f"{each}_NUM_THREADS": str(cores) for each in ("OMP", "MKL", "OPENBLAS")}
        defaults |= {
            f"{each}_SOCKET_IFNAME": endpoint.interface for each in ("GLOO", "NCCL", "TP") if endpoint.interface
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
        return self._on(device).options(cores=cores * count, gpus=count * self._wanted.gpu).submit(run_ranks, ranks)

    def _on(self, device: PeerView) -> Executor:
        conditions = only_on(device.name) if self._peer else "", self._wanted.requires
        return self._executor.options(requires=" and ".join(f"({each})" for each in conditions if each))

    def _online(self) -> list[PeerView]:
        if self._peer is None:
            gpus = len(device_supply({}, known_gpus().found).gpus) if self._wanted.gpu else 0
            return [PeerView(name="this device", me=True, slots=usable_cores(), capabilities={"resource.gpu": gpus})]
        return [each for each in self._peer.peers() if (each.me or each.own) and each.state in ("alive", "suspect")]


def choose_system(devices: Sequence[PeerView], capacity: Callable[[PeerView], int], processes: int) -> str:
    """The operating system for a group: one whose devices have room for the processes, and then the fastest."""

    def rank(system: str) -> tuple[int, float, bool]:
        group = [device for device in devices if _system(device) == system]
        room = min(processes, sum(map(capacity, group)))
        return room, sum(device.score for device in group), any(device.me for device in group)

    return max(map(_system, devices), key=rank, default="")


def _system(device: PeerView) -> str:
    return str(device.capabilities.get("os", ""))


def _started(device: PeerView) -> object:
    return device.capabilities.get("peer.started")


def _reason(call: Future[Any], name: str) -> str:
    """Why a call on one device failed, without what the message says about the other devices."""
    lines = str(call.exception() if call.done() else "it is offline").replace("; ", "\n").splitlines() or [""]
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
