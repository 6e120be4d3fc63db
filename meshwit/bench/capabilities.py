"""The capabilities of this device, by the names that requirement expressions use.

    os           linux, macos, windows, android      gpu          true if NVML shows one
    os.version   on Linux, that of the kernel        gpu.count    number of GPUs
    arch         x86_64, arm64 or the system's name  gpu.name     of the one with most memory
    cpu.cores    usable: quota, affinity             gpu.memory   bytes of that one
    memory       usable bytes: control groups        gpu.cuda     newest CUDA of the driver, "12.4"
    python       3.14.7                              gpu.metal    macOS on arm64
    hostname     from the system                     gpu.opencl   an OpenCL loader is installed

Without a GPU the strings and sizes of `gpu` are absent. `gpu.metal` and `gpu.opencl` are absent if not true, and do not
affect `gpu`. The owner's own properties come in addition.
"""

import platform
from collections.abc import Mapping
from functools import cache
from types import MappingProxyType

from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import probe_gpus
from meshwit.bench.memory import usable_memory_bytes
from meshwit.requirements.expressions import is_name
from meshwit.system import SYSTEM
from meshwit.system.interface import can_load

_MEASURED = ("os", "arch", "cpu", "memory", "gpu", "python", "hostname")
_NO_PROPERTIES: Mapping[str, str] = MappingProxyType({})
_ARCHITECTURES = {"amd64": "x86_64", "x64": "x86_64", "aarch64": "arm64"}


def capabilities(properties: Mapping[str, str] = _NO_PROPERTIES) -> dict[str, object]:
    """The capabilities of this device: strings, integers and booleans. Takes less than 5 ms without a GPU.

    Args:
        properties: the owner's own capabilities, under names that nothing measured uses.

    Raises:
        ValueError: the name of a property cannot be used in requirements, or belongs to a measured capability.
    """
    return {**_describe_system(), **_describe_gpus(), **check_properties(properties)}


def check_properties(properties: Mapping[str, str]) -> dict[str, str]:
    """The owner's properties, unchanged. Raises ValueError if requirements cannot use a name."""
    for name in properties:
        if not is_name(name):
            raise ValueError(f'"{name}" cannot be the name of a property: write letters, digits, _, - and dots')
        if name.split(".", 1)[0] in _MEASURED:
            raise ValueError(f"`{name}` is measured and cannot be a property: choose another name")
    return dict(properties)


def find_arch() -> str:
    """The value of `arch`."""
    machine = platform.machine().lower()
    return _ARCHITECTURES.get(machine, machine)


def _describe_system() -> dict[str, object]:
    return {
        "os": SYSTEM.name,
        "os.version": SYSTEM.version(),
        "arch": find_arch(),
        "cpu.cores": usable_cores(),
        "memory": usable_memory_bytes(),
        "python": platform.python_version(),
        "hostname": SYSTEM.host_name(),
    }


@cache
def has_opencl() -> bool:
    """True if the OpenCL loader is installed. Its devices, possibly just a CPU, are too slow to enumerate."""
    return bool(SYSTEM.opencl_library) and can_load(SYSTEM.opencl_library)


def _describe_gpus() -> dict[str, object]:
    probed = probe_gpus()
    interfaces: dict[str, object] = {}
    if SYSTEM.has_metal():
        interfaces["gpu.metal"] = True
    if has_opencl():
        interfaces["gpu.opencl"] = True
    if not probed.found:
        return {"gpu": False, "gpu.count": 0, **interfaces}
    largest = max(probed.found, key=lambda gpu: gpu.memory)
    found: dict[str, object] = {"gpu": True, "gpu.count": len(probed.found), "gpu.name": largest.name, **interfaces}
    if largest.memory:
        found["gpu.memory"] = largest.memory
    if probed.cuda:
        found["gpu.cuda"] = probed.cuda
    return found
