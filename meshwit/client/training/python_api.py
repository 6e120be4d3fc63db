"""Provides `meshwit.train` and `meshwit.TrainingError`."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from meshwit.client.console import log_warning
from meshwit.client.jobs.end_notice import notify_at_end
from meshwit.client.jobs.option_keywords import read_job_options
from meshwit.client.mesh import MeshJob, attach
from meshwit.client.training.process_group import TrainingError as TrainingError
from meshwit.client.training.process_group import run_training
from meshwit.client.training.training_plan import UNSUPPORTED, TrainingPlan
from meshwit.client.training.training_script import TrainingScript
from meshwit.client.training.training_submission import submit_training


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
    **options: Any,
) -> list[str] | MeshJob:
    """Run a script that is written for `torchrun` on your devices, and return the device of each rank.

    Args:
        processes: the world size; by default one per device, or with `gpu` one per GPU.
        min_processes: the smallest group that continues after a device is lost.
        cores: per process; by default the processes of a device share all its slots.
        gpu: each process takes a GPU.
        include: further files and folders to send to devices that use copies.
        local: files and folders that are each device's own.
        restarts: how often the group may restart after a device is lost.
        report: receives messages about the group.
        options: the job options, except `every`, `gpu_memory` and borrowing. Resources count per process; `timeout`
            and `retries` count for the group. With `detach`, `at` or `after`, the job is returned without waiting.

    Raises:
        TrainingError: a process failed, or too few devices are suitable.
        OSError, TypeError, ValueError: the script or an argument is invalid.
        PeerError: the peer of this device was lost.
    """
    if min(processes, cores, restarts, min_processes - 1) < 0:
        raise ValueError("processes, cores and restarts cannot be negative, and min_processes is at least 1")
    options |= {"cores": cores, "requires": requires, "gpus": options.get("gpus") or int(gpu)}
    plan = TrainingPlan(
        script=str(script),
        arguments=list(map(str, arguments)),
        processes=int(processes),
        min_processes=int(min_processes),
        include=list(map(str, include)),
        local=list(map(str, local)),
        restarts=int(restarts),
        options=read_job_options("train", options, without=UNSUPPORTED),
    )
    return attach(submit_training(plan, report)) if plan.options.is_unattended else train_attached(plan, report)


def train_attached(plan: TrainingPlan, report: Callable[[str], None]) -> list[str]:
    """Lead a training from this process. Raises as `train`."""
    script = TrainingScript(Path(plan.script), plan.arguments, plan.include)
    with notify_at_end(plan.options, plan.script):
        return run_training(plan, script, report)
