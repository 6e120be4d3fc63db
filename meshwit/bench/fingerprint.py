"""The hardware fingerprint, which shows whether earlier measurements of a device still count.

It covers CPU model, usable cores, memory, GPUs, system, Python's minor version, and the version of the probes. It does
not identify a device: two of the same kind have the same fingerprint.
"""

import hashlib
import math
import platform
import sys
from functools import cache

import msgspec

from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import known_gpus
from meshwit.bench.memory import usable_memory_bytes
from meshwit.bench.probe_workload import PROBE_VERSION
from meshwit.system import SYSTEM


class Hardware(msgspec.Struct, frozen=True):
    """The properties that make up the fingerprint."""

    cpu: str
    cores: int
    memory: int
    gpus: tuple[str, ...]
    system: str
    python: str
    probes: int = PROBE_VERSION

    @property
    def fingerprint(self) -> str:
        """The fingerprint as 16 hex digits.

        Memory is bucketed in quarter powers of two: reserved memory varies between boots, and common sizes (12, 16,
        24, 32 GB) fall mid-bucket.
        """
        rough = msgspec.structs.replace(self, memory=round(4 * math.log2(max(1, self.memory))))
        return hashlib.sha256(msgspec.json.encode(rough)).hexdigest()[:16]


def hardware() -> Hardware:
    """The hardware of this device. Takes some milliseconds, more if a driver is asked for its GPUs."""
    return Hardware(
        cpu=cpu_model(),
        cores=usable_cores(),
        memory=usable_memory_bytes(),
        gpus=tuple(f"{gpu.name} {gpu.memory >> 30}" for gpu in known_gpus().found),
        system=f"{SYSTEM.python_platform} {platform.machine().lower()}",
        python=f"{sys.implementation.name} {sys.version_info.major}.{sys.version_info.minor}",
    )


@cache
def cpu_model() -> str:
    """The CPU's name from the system, such as `AMD Ryzen 7 5800X 8-Core Processor`, or else the architecture."""
    return " ".join(SYSTEM.cpu_model().split()) or platform.machine() or "unknown"
