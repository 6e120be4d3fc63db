"""The current load of the device. A probe takes a millisecond."""

import contextlib
import math
import threading
import time
from typing import Any, Final

import msgspec
import psutil

from meshwit.bench.cores import usable_cores
from meshwit.bench.memory import usable_memory_bytes
from meshwit.system import SYSTEM

_TEMPERATURE_EVERY_S: Final = 10.0  # some sensors take tens of milliseconds to read
_INTERVAL_S_MIN: Final = 0.2
_CPU_SENSORS: Final = ("coretemp", "k10temp", "zenpower", "cpu_thermal", "cpu-thermal", "soc_thermal", "acpitz")


class DeviceLoad(msgspec.Struct, frozen=True):
    """The load of a device.

    Attributes:
        busy_cores: cores busy with any program since the last probe; 0 to `cores`.
        cores: usable cores.
        memory_available: bytes.
        battery: 0 to 1; None without a battery.
        plugged_in: None if unknown; True without a battery.
        temperature_c: of the hottest core; None if unknown, as on Windows and macOS.
        idle_s: since the last keyboard or mouse input; None if unknown.
        load_known: False if the system hides its CPU times, as Android does; `busy_cores` is then 0.
    """

    busy_cores: float
    cores: int
    memory_available: int
    battery: float | None = None
    plugged_in: bool | None = None
    temperature_c: float | None = None
    idle_s: float | None = None
    load_known: bool = True


class LoadMeter:
    """Probes the load, from any thread, and keeps the previous values."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._times: tuple[float, float] | None = None
        self._looked_at = 0.0
        self._share = 0.0
        self._temperature: float | None = None
        self._temperature_at = -math.inf

    def probe(self) -> DeviceLoad:
        """The load now. CPU load is the average since the previous call that was at least 0.2 s ago."""
        with self._lock:
            now = time.monotonic()
            if self._times is None or now - self._looked_at >= _INTERVAL_S_MIN:
                times = cpu_seconds()
                self._share = 0.0 if self._times is None else busy_share(self._times, times)
                self._times, self._looked_at = times, now
            if now - self._temperature_at >= _TEMPERATURE_EVERY_S:
                self._temperature, self._temperature_at = _temperature_c(), now
            power = SYSTEM.power()
            cores = usable_cores()
            return DeviceLoad(
                busy_cores=self._share * cores,
                cores=cores,
                memory_available=min(int(psutil.virtual_memory().available), usable_memory_bytes()),
                battery=power.battery,
                plugged_in=power.plugged_in,
                temperature_c=self._temperature,
                idle_s=SYSTEM.input_idle_s(),
                load_known=self._times[1] > 0,
            )


_METER: Final = LoadMeter()


def probe_load() -> DeviceLoad:
    """The load now, from the meter of this process. The first call reports no busy cores."""
    return _METER.probe()


def is_idle(load: DeviceLoad) -> bool:
    """True if less than a tenth of the device is busy, so that measurements are reliable."""
    return load.busy_cores < max(0.25, 0.1 * load.cores)


def busy_share(before: tuple[float, float], after: tuple[float, float]) -> float:
    """The busy fraction, 0 to 1, between two (busy seconds, total seconds) readings."""
    passed = after[1] - before[1]
    if passed <= 0:
        return 0.0
    return min(1.0, max(0.0, (after[0] - before[0]) / passed))


def cpu_seconds() -> tuple[float, float]:
    """Busy seconds and all seconds of the cores that this process may use, since the system started; 0 if unknown.

    Not psutil.cpu_percent, which keeps its last reading per thread: a peer probes from any free thread.
    """
    everything = idle = 0.0
    for one in _times_of_cores():
        fields = one._asdict()
        # On Linux `user` and `nice` include guest time. `steal`, the time taken by the hypervisor, is not this device's
        # work.
        everything += sum(seconds for name, seconds in fields.items() if not name.startswith("guest"))
        idle += fields["idle"] + fields.get("iowait", 0.0) + fields.get("steal", 0.0)
    return everything - idle, everything


def visible_cores() -> int:
    """The number of cores that `cpu_seconds` covers. A quota grants a share of all of them, so fewer may be usable."""
    return len(_times_of_cores())


def _times_of_cores() -> list[Any]:
    try:
        each = psutil.cpu_times(percpu=True)
    except OSError:
        return []
    ours = SYSTEM.allowed_cores() or ()
    return [one for number, one in enumerate(each) if number in ours] or each


def _temperature_c() -> float | None:
    read = getattr(psutil, "sensors_temperatures", None)
    if read is None:
        return None
    with contextlib.suppress(Exception):  # a driver's files may hold anything
        return highest_temperature({name: [one.current for one in found] for name, found in read().items()})
    return None


def highest_temperature(sensors: dict[str, list[float]]) -> float | None:
    """The highest plausible temperature of the CPU's sensors, by the names of their drivers; None if there is none."""
    for name in _CPU_SENSORS:
        believable = [one for one in sensors.get(name, ()) if 1 <= one <= 130]
        if believable:
            return max(believable)
    return None
