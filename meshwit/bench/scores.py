"""Scores, which compare devices, from measurements. No I/O.

Each class is relative to the reference device, which has 100 in all of them:

    single   100 * units/s of one process alone                       / 500
    all      100 * units/s of one process per usable core, together   / 2000
    memory   100 * GB/s read and written by copying                   / 20
    disk     100 * MB/s of writing through to the disk and reading    / 1000
    gpu      100 * TFLOPS of 32 bit floats, peak, all GPUs together   / 10, 0 if unknown

A unit is `probe_workload.Mix.unit`. The reference is a definition, not a product: about four cores of AMD Zen 4 at 3.7
GHz under CPython 3.11, one channel of DDR5, an NVMe disk, a mid-range GPU of 2022.

`score`, the composite, is the throughput of CPU work with all usable cores busy. A device of twice the score does the
same work in half the time, so shares in proportion to the score end together. It therefore equals the class `all`; a
mean with other classes would break that proportion. The composition is in the unit: fixed amounts of Python, floats and
bytes. A peer that offers fewer slots than cores uses `score_of_slots`.
"""

import statistics
from collections.abc import Sequence
from typing import Final

import msgspec

SINGLE_PER_S: Final = 500.0
ALL_PER_S: Final = 4 * SINGLE_PER_S
MEMORY_GB_S: Final = 20.0
DISK_MB_S: Final = 1000.0
GPU_TFLOPS: Final = 10.0

DISTURBED: Final = 0.1
"""Share of the device used by other programs above which a measurement counts as disturbed.

An idle system uses a few hundredths.
"""
CLASSES: Final = ("single", "all", "memory", "disk", "gpu")
_REFERENCE: Final = {
    "single": (SINGLE_PER_S, "units/s"),
    "all": (ALL_PER_S, "units/s"),
    "memory": (MEMORY_GB_S, "GB/s"),
    "disk": (DISK_MB_S, "MB/s"),
    "gpu": (GPU_TFLOPS, "TFLOPS"),
}
_CEILING: Final = {"single": 1e4, "all": 1e7, "memory": 1e5, "disk": 1e5, "gpu": 1e7}
"""Higher scores are clock errors or forged: 100 times the fastest core, 1,000 such cores, ..."""


class Measured(msgspec.Struct, frozen=True):
    """One measurement of a device.

    Attributes:
        single_per_s: units per second of one process alone.
        all_per_s: units per second of `cores` processes together.
        memory_gb_s: read and written by one process.
        disk_mb_s: 0 if nothing could be written.
        gpu_tflops: all GPUs together; 0 if unknown.
        cores: usable cores at that time.
        measured_at: seconds since 1970.
        took_s: duration of all probes together.
        others: share of the device that other programs used meanwhile, 0 to 1. Above `DISTURBED` the CPU's values are
            lower bounds.
    """

    single_per_s: float
    all_per_s: float
    memory_gb_s: float
    disk_mb_s: float
    gpu_tflops: float
    cores: int
    measured_at: float
    took_s: float
    others: float = 0.0


class Scores(msgspec.Struct, frozen=True):
    """The speed of a device; the module describes the classes.

    Attributes:
        score: the composite, proportional to CPU work per second.
        cores: usable cores when it was measured.
        fingerprint: of the hardware.
        measured_at: seconds since 1970, of the newest measurement behind the scores.
        took_s: duration of that measurement.
        others: share of the device that other programs used, in the least disturbed measurement.
    """

    score: float
    single: float
    all: float
    memory: float
    disk: float
    gpu: float
    cores: int
    fingerprint: str
    measured_at: float
    took_s: float
    others: float = 0.0

    def of(self, name: str) -> float:
        """The score of a class."""
        return {"single": self.single, "all": self.all, "memory": self.memory, "disk": self.disk, "gpu": self.gpu}[name]

    def value(self, name: str) -> tuple[float, str]:
        """The measured value of a class, and its unit."""
        reference, unit = _REFERENCE[name]
        return self.of(name) * reference / 100, unit

    def score_of_slots(self, slots: int) -> float:
        """The composite if only `slots` tasks run at once, each as fast as one alone until the cores are used up.

        Two hyperthreads of one core count as two cores here, so with half the slots the score is rather too high than
        too low. Observation of running tasks corrects it, while too low a share would waste cores.
        """
        alone = self.single * SINGLE_PER_S / ALL_PER_S
        return max(0.0, min(self.score, slots * alone))


def scores_of(measured: Measured, fingerprint: str) -> Scores:
    """The scores of a measurement."""
    everything = 100 * measured.all_per_s / ALL_PER_S
    return Scores(
        score=everything,
        single=100 * measured.single_per_s / SINGLE_PER_S,
        all=everything,
        memory=100 * measured.memory_gb_s / MEMORY_GB_S,
        disk=100 * measured.disk_mb_s / DISK_MB_S,
        gpu=100 * measured.gpu_tflops / GPU_TFLOPS,
        cores=measured.cores,
        fingerprint=fingerprint,
        measured_at=measured.measured_at,
        took_s=measured.took_s,
        others=measured.others,
    )


def is_plausible(measured: Measured) -> bool:
    """True if a device can have these values, so that a broken file or clock cannot pass for a fast device."""
    scores = scores_of(measured, "")
    cpu = scores.single > 0 and scores.all > 0 and measured.cores > 0
    return cpu and all(0 <= scores.of(name) <= _CEILING[name] for name in CLASSES)


def median_of_maxima(rounds: Sequence[float], groups: int = 3) -> float:
    """The speed of the device itself from several short rounds; 0 without rounds.

    Other programs only make rounds slower, so the best of a few rounds is nearest to the truth. But a single round can
    also be too fast (a burst of clock rate, a coarse timer), and the best of all rounds would be that one. So this
    takes the best of each group, and the median of those.
    """
    size = max(1, len(rounds) // groups)
    maxima = [max(rounds[at : at + size]) for at in range(0, len(rounds) - len(rounds) % size, size)]
    return statistics.median(maxima) if maxima else 0.0


def correct_rates(single: float, everything: float, others: float, cores: int) -> tuple[float, float]:
    """Units per second of one core and of all, made consistent, with the share of other programs given back.

    One core was measured in short moments, all cores over tenths of a second. So other programs lower only the second
    value, in proportion to their share. With that share given back, all cores together cannot be faster than the single
    core times their number. Time lost to a quota or to heat is not given back: it is idle time.

    Args:
        single: measured for one core.
        everything: measured for all cores.
        others: share of the cores' time that other programs used while all cores were measured.
        cores: number of cores.
    """
    given_back = min(everything / max(0.05, 1 - others), single * cores)
    together = max(everything, given_back)
    if cores == 1:
        return together, together  # both measured the same core; the longer measurement counts
    return max(single, together / cores), max(single, together)


def best_of(history: Sequence[Measured]) -> Measured:
    """The highest plausible value of each class among measurements of the same hardware, with the times of the newest.

    Load from other programs makes results low and nothing makes them high, so the higher value is closer to the truth.
    A device that became slower for good (dust, another power plan) gets its lower score once no stored measurement is
    from before.

    Args:
        history: measurements of one fingerprint, at least one, the newest last.
    """
    newest = history[-1]
    plausible = [one for one in history if is_plausible(one)] or [newest]
    single, everything = max(one.single_per_s for one in plausible), max(one.all_per_s for one in plausible)
    return msgspec.structs.replace(
        newest,
        single_per_s=single,
        all_per_s=everything,
        memory_gb_s=max(one.memory_gb_s for one in plausible),
        disk_mb_s=max(one.disk_mb_s for one in plausible),
        gpu_tflops=newest.gpu_tflops,
        others=min(one.others for one in plausible),
    )


def encode_scores(scores: Scores) -> bytes:
    """The payload of the gossip topic `score`."""
    return msgspec.msgpack.encode({"score": scores.score, **{name: scores.of(name) for name in CLASSES}})


def decode_scores(payload: bytes) -> dict[str, float]:
    """The `score` and classes that a peer reports; empty if they are implausible. Never raises."""
    try:
        reported = msgspec.msgpack.decode(payload, type=dict[str, float])
    except msgspec.MsgspecError, ValueError, RecursionError:  # ValueError: a text that is not UTF-8
        return {}
    found: dict[str, float] = {name: reported[name] for name in ("score", *CLASSES) if name in reported}
    # `not a <= b` instead of `a > b`, since both are false for NaN.
    if "score" not in found or not all(0 <= value <= _CEILING.get(name, 1e7) for name, value in found.items()):
        return {}
    return found
