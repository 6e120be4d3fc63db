"""Measures this device: single core, all usable cores, memory, disk, GPU. Takes about 2 s, at most about 10 s.

Blocks, so call it on a thread of its own. Values that cannot be measured are 0; nothing raises.
"""

import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Final

import psutil

from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import known_gpus
from meshwit.bench.load import busy_share, cpu_seconds, visible_cores
from meshwit.bench.memory import usable_memory_bytes
from meshwit.bench.probe_pool import ProbePool, sum_rounds
from meshwit.bench.probe_process import Compute, Copy
from meshwit.bench.probe_workload import Mix, measure_rounds
from meshwit.bench.scores import Measured, correct_rates, median_of_maxima
from meshwit.system import SYSTEM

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
SIZES = tuple(size << 20 for size in (1, 1, 2, 4, 8, 16, 32))
"""Chunk sizes in bytes, 64 MiB in total; each is flushed before the next. They grow so that early chunks show
whether a slow disk (an SD card at 10 MB/s) can finish the next in time."""


def measure(folder: Path, on_probe: OnProbe | None = None) -> Measured:
    """Measures all classes.

    Args:
        folder: a folder on the disk to measure.
        on_probe: called on this thread.
    """
    report = on_probe or _ignore
    began = time.perf_counter()
    cores = usable_cores()
    report("single", None)
    single, everything, memory, others = _measure_processors(cores, report)
    report("disk", None)
    disk = probe_disk(folder)
    report("disk", disk)
    report("gpu", None)
    tflops = sum((gpu.tflops for gpu in known_gpus().found), 0.0)
    report("gpu", tflops)
    single, everything = correct_rates(single, everything, others if _covers_only_our_cores(cores) else 0.0, cores)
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


def _measure_processors(cores: int, report: OnProbe) -> tuple[float, float, float, float]:
    """Units/s of one core and of all, GB/s, and others' share.

    Without child processes this process measures one core.
    """
    single = everything = memory = others = 0.0
    try:
        with ProbePool(cores, CREW_LIMIT_S) as crew:
            single = median_of_maxima(crew.run(SINGLE, 1)[0])
            report("single", single)
            report("all", None)
            before, ours = cpu_seconds(), crew.cpu_s()
            everything = median_of_maxima(sum_rounds(crew.run(ALL)))
            others = others_share(before, cpu_seconds(), crew.cpu_s() - ours)
            report("all", everything)
            report("memory", None)
            memory = median_of_maxima(crew.run(Copy(copy_bytes(), COPIES, COPY_S), 1)[0])
            report("memory", memory)
    except OSError:
        if not single:
            single = median_of_maxima(measure_rounds(Mix().unit, SINGLE.count, SINGLE.round_s, SINGLE.limit_s))
            report("single", single)
    return single, everything, memory, others


def _covers_only_our_cores(cores: int) -> bool:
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


def probe_disk(folder: Path, limit_s: float = 0.6, clock: Callable[[], float] = time.perf_counter) -> float:
    """Combined write, flush and read speed in MB/s; 0 if the folder is not writable.

    The file is unnamed or deleted on last close, so it is never left behind. On Linux its cache is dropped, so reads
    hit the disk. Elsewhere they hit the cache, and the result is up to twice the write speed. Chunks after the first
    start only if they fit in `limit_s`.
    """
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=folder, prefix="meshwit-probe-", buffering=0) as file:
            began = clock()
            written = _write(file, began + limit_s * 2 / 3, clock)
            write_s = clock() - began
            SYSTEM.drop_file_cache(file.fileno())
            file.seek(0)
            began = clock()
            read = _read(file, written, began + limit_s / 3, clock)
            read_s = clock() - began
    except OSError:
        return 0.0
    # Both count equally, however much was read in the time.
    seconds = write_s / max(1, written) + read_s / max(1, read)
    return 2 / max(seconds, 1e-12) / 1e6


def _write(file: IO[bytes], until: float, clock: Callable[[], float]) -> int:
    piece = os.urandom(1 << 20)  # random, so that no file system can compress it
    written, began = 0, clock()
    for size in SIZES:
        now = clock()
        if written and now + size * (now - began) / written > until:
            break
        for _ in range(size // len(piece)):
            _write_all(file, piece)
        os.fsync(file.fileno())
        written += size
    return written


def _write_all(file: IO[bytes], piece: bytes) -> None:
    rest = memoryview(piece)
    while rest:
        rest = rest[file.write(rest) :]


def _read(file: IO[bytes], size: int, until: float, clock: Callable[[], float]) -> int:
    read = 0
    while read < size and (read == 0 or clock() < until):
        got = len(file.read(1 << 20))
        if not got:
            break
        read += got
    return read
