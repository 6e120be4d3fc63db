"""Jobs of all kinds while their submitter is killed, also in the middle of delivering. Needs root on Linux."""

import contextlib
import os
import random
import time
from collections import Counter

import psutil

from tests.jobs.job_kinds import BLENDER, KINDS, read_files
from tests.jobs.laptop_mesh import ENDED, OPTIONS, TOMORROW, LaptopMesh
from tests.programs.hosts import Shell, separate_hosts

ITEMS = 5
JOBS_PER_ROUND = 12
KILLS_PER_JOB = 2
"""The pause before the next delivery doubles with each."""


def examine_deliveries(folder, count, seed):
    """Run so many jobs, and compare each with its undisturbed result. Returns a summary."""
    chance, counts = random.Random(seed), Counter()
    kinds = [kind(folder / name, ITEMS) for name, kind in KINDS.items()]
    with separate_hosts(2, *OPTIONS, blender=BLENDER) as (work, devices):
        mesh = LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))
        for first in range(0, count, JOBS_PER_ROUND):
            numbers = range(first, min(count, first + JOBS_PER_ROUND))
            _run_round(mesh, [(kinds[number % len(kinds)], mesh.shell()) for number in numbers], chance, counts)
    return f"{count} jobs were right; " + ", ".join(f"{number} {what}" for what, number in sorted(counts.items()))


def _run_round(mesh, cases, chance, counts):
    jobs = {}
    for kind, shell in chance.sample(cases, len(cases)):
        kind.place(shell.folder)
        line = kind.submit(shell.folder.name, TOMORROW if chance.random() < 0.6 else "")
        jobs[shell(line).stdout.strip()] = kind, shell
    scheduled = [job for job in jobs if mesh.laptop.job(job)["state"] == "scheduled"]
    _start(mesh, mesh.laptop, scheduled[::2])
    time.sleep(chance.uniform(0, 12))
    mesh.switch_off()
    counts["kills of the submitter while computing"] += 1
    _start(mesh, mesh.box, scheduled[1::2])
    for job in chance.sample(sorted(jobs), len(jobs) // 2):
        mesh.wait(job, lambda view: view["state"] in ENDED, mesh.box)
    mesh.laptop.up(*OPTIONS)
    _disturb_deliveries(mesh, {job: case for job, case in jobs.items() if case[0].has_files}, chance, counts)
    mesh.switch_on()
    for job, (kind, shell) in jobs.items():
        if kind.has_files:
            mesh.wait_for_delivery(job)
            found, expected = read_files(shell.folder), kind.inputs | kind.outputs
            differing = [name for name in found | expected if found.get(name) != expected.get(name)]
            assert not differing, f"{type(kind).__name__} {job}: {differing}"
        else:
            assert kind.fetch(shell, job) == kind.outputs, job


def _start(mesh, device, jobs):
    with mesh.client(device) as client:
        for job in jobs:
            client.resume_job(job)


def _disturb_deliveries(mesh, jobs, chance, counts):
    """Kill a job's delivering process, or the whole device, as soon as its folder changes."""
    seen = {job: _list_names(shell.folder) for job, (_, shell) in jobs.items()}
    kills, changed_at = Counter(), time.monotonic()
    while time.monotonic() - changed_at < 15:
        time.sleep(0.004)
        waiting = [job for job, (kind, _) in jobs.items() if len(seen[job]) < len(kind.inputs | kind.outputs)]
        if not (waiting := [job for job in waiting if kills[job] < KILLS_PER_JOB]):
            return
        for job in waiting:
            if (names := _list_names(jobs[job][1].folder)) != seen[job]:
                if _kill_delivery(mesh, job):
                    kills[job] += 1
                    counts["kills of a delivering process"] += 1
                    if chance.random() < 0.1:
                        mesh.switch_off()
                        mesh.laptop.up(*OPTIONS)
                        counts["kills of the submitter while delivering"] += 1
                    names = _list_names(jobs[job][1].folder)
                seen[job], changed_at = names, time.monotonic()


def _kill_delivery(mesh, job):
    for child in psutil.Process(mesh.laptop.peer.pid).children():
        with contextlib.suppress(psutil.Error):
            if child.cmdline()[-1:] == [job]:
                child.kill()
                return True
    return False


def _list_names(folder):
    return {os.path.join(parent, name) for parent, _, names in os.walk(folder) for name in names}
