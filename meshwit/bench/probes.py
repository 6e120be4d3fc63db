"""Measures this device: single core, all usable cores, memory, disk, GPU. Takes about 2 s, at most about 10 s.

Blocks, so call it on a thread of its own. Values that cannot be measured are 0; nothing raises.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psutil

from meshwit.bench.cores import usable_cores
from meshwit.bench.disk_probe import probe_disk
from meshwit.bench.load import busy_share, cpu_seconds, visible_cores
from meshwit.bench.memory import usable_memory_bytes
from meshwit.bench.nvml import known_gpus
from meshwit.bench.probe_crew import ProbePool, sum_rounds
from meshwit.bench.probe_process import Compute, Copy
from meshwit.bench.probe_workload import Mix, unit_rounds
from meshwit.bench.scores import Measured, corrected_rates, median_of_maxima

SINGLE: Final = Compute(count=200, round_s=0.001, limit_s=0.5)
"""One unit per round: so short that many rounds run between two interruptions, even while others use all cores."""
ALL: Final = Compute(count=6, round_s=0.1, limit_s=2.0)
"""Rounds as long as the period of Linux's CPU quotas; in a shorter round a throttled group could run at full speed."""
CREW_LIMIT_S: Final = 12.0
"""Time limit of the measuring processes. They need at most 3 s, unless the device is overloaded."""
COPY_BYTES_MAX: Final = 64 << 20
"""Size of each of two arrays: larger than the cache of one core, even if that is 96 MiB."""
COPIES: Final = 6
COPY_S: Final = 0.2

OnProbe = Callable[[str, float | None], None]
"""Called with a class and None when its probe begins, and with the measured value when it ends."""


def measure(folder: Path, on_probe: OnProbe | None = None) -> Measured:
    """Measures all classes.

    Args:
        folder: a folder on the disk to measure.
        on_probe: called on this thread.
    """
    tell = on_probe or _ignore
    began = time.perf_counter()
    cores = usable_cores()
    tell("single", None)
    single, everything, memory, others = _measure_processors(cores, tell)
    tell("disk", None)
    disk = probe_disk(folder)
    tell("disk", disk)
    tell("gpu", None)
    tflops = sum((gpu.tflops for gpu in known_gpus().found), 0.0)
    tell("gpu", tflops)
    single, everything = corrected_rates(single, everything, others if _sees_our_cores_alone(cores) else 0.0, cores)
    return Measured(
        single_per_s=single,
        all_per_s=everything,
        memory_gb_s=memory,
        disk_mb_s=disk,
        gpu_tflops=tflops,
        cores=cores,
        measured_at=time.time(),
        took_s=time.perf_counter() - began,
        others=others,
    )


def _measure_processors(cores: int, tell: OnProbe) -> tuple[float, float, float, float]:
    """Units/s of one core and of all, GB/s, and others' share.

    Without child processes this process measures one core.
    """
    single = everything = memory = others = 0.0
    try:
        with ProbePool(cores, CREW_LIMIT_S) as crew:
            single = median_of_maxima(crew.run(SINGLE, 1)[0])
            tell("single", single)
            tell("all", None)
            before, ours = cpu_seconds(), crew.cpu_s()
            everything = median_of_maxima(sum_rounds(crew.run(ALL)))
            others = others_share(before, cpu_seconds(), crew.cpu_s() - ours)
            tell("all", everything)
            tell("memory", None)
            memory = median_of_maxima(crew.run(Copy(copy_bytes(), COPIES, COPY_S), 1)[0])
            tell("memory", memory)
    except OSError:
        if not single:
            single = median_of_maxima(unit_rounds(Mix().unit, SINGLE.count, SINGLE.round_s, SINGLE.limit_s))
            tell("single", single)
    return single, everything, memory, others


def _sees_our_cores_alone(cores: int) -> bool:
    """True if CPU times cover exactly the cores that this process may use, and not all of a larger host."""
    return cores == visible_cores()


def others_share(before: tuple[float, float], after: tuple[float, float], ours_s: float) -> float:
    """The fraction of CPU time used by other programs between two (busy, total) readings, in seconds."""
    return busy_share(before, (after[0] - ours_s, after[1]))


def copy_bytes() -> int:
    """Bytes of each of the two arrays: together at most an eighth of the available memory."""
    available = min(psutil.virtual_memory().available, usable_memory_bytes())
    return int(min(COPY_BYTES_MAX, max(1 << 20, available // 16)))


def _ignore(name: str, value: float | None) -> None:
    pass
