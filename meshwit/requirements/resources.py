"""Counted resources: what a task takes while it runs, and what a device has.

A device advertises its supply as capabilities, so leaders choose devices by an ordinary requirement:

    resource.gpu           number of GPUs
    resource.gpu.memory    bytes of the largest one
    resource.NAME          units that the owner has declared
"""

import numbers
import os
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from meshwit.model.sizes import parse_size, size_in_bytes

NAMED_MAX: Final = 16
"""Names per task or device. Each lengthens a requirement and a member record, which are both limited."""
GPUS_MAX: Final = 1024
_GPU: Final = "gpu"
_GPU_MEMORY: Final = "gpu.memory"
_BUILT_IN: Final = frozenset({"cpu", "cores", "memory", "gpu", "gpus"})

type NamedResources = str | Iterable[str] | Mapping[str, int]
"""`"matlab=2,dongle"`, `["matlab=2", "dongle"]` or `{"matlab": 2, "dongle": 1}`."""


class Resources(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one task takes on its device; 0 where unspecified. Raises ValueError for an invalid amount or name.

    Attributes:
        gpus: GPUs that no other task gets meanwhile, unless `gpu_memory_bytes` is set.
        gpu_memory_bytes: the task takes this much of each of its GPUs, and shares them with other such tasks.
        named: names and amounts, sorted.
        tasks_per_slot: this many programs or calls may share a slot. A worker may allow fewer.
        threads: it may use this many of the cores that are free when its step opens, without taking them.
    """

    cores: int = 0
    memory_bytes: int = 0
    gpus: int = 0
    gpu_memory_bytes: int = 0
    named: tuple[tuple[str, int], ...] = ()
    tasks_per_slot: int = 0
    threads: int = 0

    def __post_init__(self) -> None:
        if min(self.cores, self.memory_bytes, self.gpus, self.gpu_memory_bytes, *dict(self.named).values()) < 0:
            raise ValueError("the amount of a resource must not be negative")
        if len(self.named) > min(NAMED_MAX, len(dict(self.named))):
            raise ValueError(f"at most {NAMED_MAX} resources can be named, each once")
        for name, _ in self.named:
            if name in _BUILT_IN:
                raise ValueError(f"`{name}` has an option of its own, and cannot be a named resource")
            if not re.fullmatch(r"[A-Za-z][\w-]{0,39}", name):
                raise ValueError(
                    f'"{name[:60]}" cannot be the name of a resource: use up to 40 letters, digits, _ or -'
                )

    @property
    def gpu_count(self) -> int:
        """The number of GPUs that the task sees."""
        return self.gpus or int(self.gpu_memory_bytes > 0)

    @property
    def kinds(self) -> set[str]:
        """The names of what it takes besides cores and memory."""
        return {name for name, amount in (*self.named, (_GPU, self.gpu_count)) if amount}

    @property
    def requirement(self) -> str:
        """The requirement that a device has the GPUs and named resources for one task."""
        amounts = [f"resource.{name} >= {amount}" for name, amount in (*self.named, (_GPU, self.gpu_count)) if amount]
        if self.gpu_memory_bytes:
            amounts.append(f"resource.{_GPU_MEMORY} >= {self.gpu_memory_bytes}B")
        return " and ".join(amounts)

    def keywords(self) -> dict[str, Any]:
        """The arguments from which `parse_resources` makes this value."""
        return {
            "cores": self.cores,
            "memory": self.memory_bytes,
            "gpus": self.gpus,
            "gpu_memory": self.gpu_memory_bytes,
            "resources": dict(self.named),
        }


NO_RESOURCES: Final = Resources()


def parse_resources(
    cores: int = 0, memory: int | str = 0, gpus: int = 0, gpu_memory: int | str = 0, resources: NamedResources = ()
) -> Resources:
    """Convert options as users write them; sizes are bytes or strings such as `"2GB"`. Raises ValueError."""
    return Resources(
        _check_count("cores", cores),
        _parse_bytes("memory", memory),
        _check_count("gpus", gpus),
        _parse_bytes("GPU memory", gpu_memory),
        tuple(sorted(_parse_named(resources).items())),
    )


def parse_supply(declared: NamedResources) -> dict[str, int]:
    """Parse what an owner declares: named resources, and `gpu` and `gpu.memory` to override the driver's figures.

    Raises ValueError.
    """
    amounts = _parse_named(declared)
    Resources(named=tuple(each for each in amounts.items() if each[0] not in (_GPU, _GPU_MEMORY)))
    if amounts.get(_GPU, 0) > GPUS_MAX:
        raise ValueError(f"a device can have at most {GPUS_MAX} GPUs")
    return amounts


def _parse_named(given: NamedResources) -> dict[str, int]:
    if isinstance(given, Mapping):
        return {str(name): _check_count(name, amount) for name, amount in given.items()}
    amounts: dict[str, int] = {}
    for part in filter(str.strip, (given if isinstance(given, str) else ",".join(given)).split(",")):
        name, equals, amount = map(str.strip, part.partition("="))
        if name in amounts:
            raise ValueError(f"the resource `{name}` is named twice")
        if name == _GPU_MEMORY:
            amounts[name] = _check_count(name, parse_size(amount))
        else:
            amounts[name] = _check_count(name, int(amount) if amount.isdecimal() else amount) if equals else 1
    return amounts


def _check_count(name: str, amount: Any) -> int:
    if not (isinstance(amount, numbers.Real) and 0 <= float(amount) < 2**63 and amount % 1 == 0):
        raise ValueError(f"{name} must be a whole number, and not negative; it is {amount!r}")
    return int(float(amount))


def _parse_bytes(name: str, size: int | str) -> int:
    amount = size_in_bytes(size or 0)
    if amount < 0:
        raise ValueError(f"{name} must not be negative")
    return _check_count(name, amount // 1)


class ResourceSupply(msgspec.Struct, frozen=True):
    """What a device has besides cores and memory.

    Attributes:
        gpus: bytes of each, 0 if unknown, by its entry in `CUDA_VISIBLE_DEVICES`.
        named: amounts by name.
    """

    gpus: dict[str, int] = {}
    named: dict[str, int] = {}

    def capabilities(self) -> dict[str, object]:
        """The supply as the device advertises it."""
        amounts = {**self.named, _GPU: len(self.gpus), _GPU_MEMORY: max(self.gpus.values(), default=0)}
        return {f"resource.{name}": amount for name, amount in amounts.items() if amount}


NO_SUPPLY: Final = ResourceSupply()


def device_supply(declared: Mapping[str, int], found: Iterable[Gpu]) -> ResourceSupply:
    """Combine the owner's declarations with the GPUs found, keeping within the peer's own `CUDA_VISIBLE_DEVICES`."""
    named = dict(declared)
    count, size = named.pop(_GPU, None), named.pop(_GPU_MEMORY, 0)
    offered: list[str] = []
    sizes: dict[str, int] = {}
    for index, gpu in enumerate(found):
        offered += dict(gpu.instances) or [str(index)]
        whole = gpu.instances[0][1] if gpu.instances else gpu.memory  # CUDA then uses the first instance
        sizes |= {str(index): whole, gpu.uuid: whole, **dict(gpu.instances)}
    entries = offered if count is None else [*offered, *map(str, range(len(offered), count))][:count]
    if (visible := os.environ.get("CUDA_VISIBLE_DEVICES")) is not None:
        entries = [entry for entry in map(str.strip, visible.split(",")) if re.match(r"\d|GPU-|MIG-", entry)][:count]
    return ResourceSupply({entry: size or _gpu_bytes(entry, sizes) for entry in entries}, named)


def _gpu_bytes(entry: str, sizes: Mapping[str, int]) -> int:
    """CUDA accepts the start of a UUID. An entry that the driver does not list may be the smallest GPU."""
    if entry in sizes:
        return sizes[entry]
    matches = [size for name, size in sizes.items() if not entry.isdecimal() and name.startswith(entry)]
    if entry.startswith("MIG-"):  # never a whole card
        return min(matches or [size for name, size in sizes.items() if name.startswith("MIG-")], default=0)
    return min(matches or sizes.values(), default=0)


class Gpu(msgspec.Struct, frozen=True):
    """One GPU. Numbers that the driver does not report are 0.

    Attributes:
        name: the model.
        memory: bytes; also 0 if it has none of its own, as in a system on a chip.
        cores: CUDA cores.
        clock_mhz: highest clock of the cores.
        memory_clock_mhz: highest clock of the memory.
        memory_bus_bits: width of the memory bus.
        uuid: `GPU-…`, as `CUDA_VISIBLE_DEVICES` accepts it.
        instances: the UUID and bytes of each part, if MIG divides it.
    """

    name: str
    memory: int
    cores: int = 0
    clock_mhz: int = 0
    memory_clock_mhz: int = 0
    memory_bus_bits: int = 0
    uuid: str = ""
    instances: tuple[tuple[str, int], ...] = ()

    @property
    def tflops(self) -> float:
        """Peak of 32 bit floats: each core does one multiply-add, two operations, per clock."""
        return 2 * self.cores * self.clock_mhz / 1e6

    @property
    def memory_gb_s(self) -> float:
        """Peak bandwidth of its memory: two transfers per clock, as NVML reports the clock of both GDDR and HBM."""
        return 2 * self.memory_clock_mhz * self.memory_bus_bits / 8 / 1e3
