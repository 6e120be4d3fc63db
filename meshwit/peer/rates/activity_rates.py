"""Activity rates: the speed of one worker process of this device at an activity, by the activity's own benchmark.

This module decides which activities need a benchmark and how many calls make a rate; it stores rates in a file, and
encodes them for gossip. `rates.benchmark_runner` runs the benchmarks.

A rate is valid only for the same hardware (by fingerprint) and the same version of the controller. It is that of one
worker process alone; the device scores show how all of them perform together.
"""

import math
import statistics
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from meshwit.files.atomic_write import write_cache
from meshwit.model.signed_records import RECORD_BYTES_MAX
from meshwit.plugins.registry import Registry, controller_versions
from meshwit.requirements.expressions import parse_requirement

TOPIC: Final = "rates"
FILE: Final = "rates.json"
FINGERPRINTS_MAX: Final = 8
RATES_MAX: Final = 256
"""Rates stored for one fingerprint, and sent to others."""
ENOUGH_S: Final = 0.5
"""Seconds of measured calls, after the first. More would not be more precise, since devices vary from minute to
minute."""
LONG_S: Final = 2.0
"""A first call that takes this long is the measurement: imports hardly matter then."""
CALLS_MAX: Final = 64
_NAME_CHARS_MAX: Final = 128
_FILE_BYTES_MAX: Final = 1 << 20

Unit = Literal["tasks/s", "work/s"]
RunBenchmark = Callable[[str, Sequence[Any]], float]
"""Calls an activity with arguments, and returns the seconds that it took."""


class RateError(Exception):
    """A benchmark could not run; the message is the reason."""


class Rate(msgspec.Struct, frozen=True):
    """The speed of one worker process at an activity.

    Attributes:
        activity: name of the activity.
        version: version of its controller.
        per_s: calls of the benchmark per second; if the activity estimates its work, that work per second.
        unit: the unit of `per_s`.
        measured_at: seconds since 1970.
    """

    activity: str
    version: str
    per_s: float
    unit: Unit
    measured_at: float


def format_rate(per_s: float, unit: str) -> str:
    """`9.81 tasks/s`, `0.52 M work/s`: three significant digits."""
    for letter, factor in (("T", 1e12), ("G", 1e9), ("M", 1e6)):
        if per_s >= factor / 10:
            return f"{_three_digits(per_s / factor)} {letter} {unit}"
    return f"{_three_digits(per_s)} {unit}"


def _three_digits(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


class Benchmark(msgspec.Struct, frozen=True):
    """One standard call of an activity: its form, its arguments, and its estimated work, if any."""

    activity: str
    form: int
    arguments: tuple[Any, ...]
    work: float | None

    def rate(self, seconds: float, version: str, measured_at: float) -> Rate:
        """The rate of a device that takes `seconds` for the call."""
        per_s = 1 / max(seconds, 1e-9)
        if self.work is None:
            return Rate(self.activity, version, per_s, "tasks/s", measured_at)
        return Rate(self.activity, version, self.work * per_s, "work/s", measured_at)


class Trial:
    """Decides how many calls to make, and computes the time of one. The first call warms up: imports, compilation,
    caches."""

    def __init__(self) -> None:
        self._warm: list[float] = []
        self._counted: list[float] = []

    def wants(self) -> int:
        """Number of further calls to make now; 0 if the time of a call is known."""
        if not self._warm:
            return 1
        if self._warm[0] >= LONG_S:
            return 0
        if not self._counted:
            return 1
        rest_s = ENOUGH_S - sum(self._counted)
        room = CALLS_MAX - len(self._counted)
        return max(0, min(room, math.ceil(rest_s / max(1e-6, self.seconds))))

    def record_call(self, seconds: float) -> None:
        """Add the time of one call."""
        (self._counted if self._warm else self._warm).append(max(0.0, seconds))

    @property
    def seconds(self) -> float:
        """Time of one call: the median, so that neither a pause of the system nor a burst of its clock counts."""
        return statistics.median(self._counted or self._warm)


def benchmark_of(registry: Registry, activity: str) -> Benchmark | None:
    """The benchmark of an activity; None if it has none. Runs code of the controller, which may take a while.

    Raises:
        RateError: the arguments cannot be created.
    """
    found = registry.offer.activities.get(activity)
    for form in range(len(found.forms)) if found is not None and not found.control else ():
        assert found is not None
        code = registry.implementations.get((found.name, form))
        if code is None or code.benchmark is None:
            continue
        try:
            arguments = tuple(code.benchmark())
        except Exception as reason:
            cause = f"{type(reason).__name__}: {reason}"
            raise RateError(f"the benchmark of `{found.name}` cannot be made: {cause}") from reason
        return Benchmark(found.name, form, arguments, _work(code.work, arguments))
    return None


def _work(estimate: Callable[..., float] | None, arguments: Sequence[Any]) -> float | None:
    if estimate is None:
        return None
    try:
        work = float(estimate(*arguments))
    except Exception:
        return None  # without an estimate the rate has another unit
    return work if math.isfinite(work) and work > 0 else None


def measure_rate(benchmark: Benchmark, version: str, run: RunBenchmark, clock: Callable[[], float] = time.time) -> Rate:
    """Run a benchmark as often as needed. Raises what `run` raises."""
    trial = Trial()
    while count := trial.wants():
        for _ in range(count):
            trial.record_call(run(benchmark.activity, benchmark.arguments))
    return benchmark.rate(trial.seconds, version, clock())


def rates_needed(
    registry: Registry,
    activities: Iterable[str],
    known: Mapping[str, Rate],
    versions: Mapping[str, str],
    capabilities: Mapping[str, object],
) -> list[str]:
    """The activities to measure before they are assigned, in order and without repetitions.

    Activities without a benchmark, those that this device cannot run, and those with a current rate are left out.

    Args:
        registry: the installed controllers.
        activities: names of activities; aliases are allowed.
        known: rates by the activities' own names.
        versions: versions of the controllers.
        capabilities: capabilities of this device.
    """
    needed: dict[str, None] = {}
    for name in activities:
        found = registry.offer.activities.get(name)
        if found is None or found.missing or not has_benchmark(registry, name):
            continue
        rate = known.get(found.name)
        current = rate is not None and rate.version == versions.get(found.controller, "")
        if not current and parse_requirement(found.requires).met_by(capabilities):
            needed[found.name] = None
    return list(needed)


def has_benchmark(registry: Registry, activity: str) -> bool:
    """True if the activity has a benchmark."""
    found = registry.offer.activities.get(activity)
    forms = range(len(found.forms)) if found is not None else ()
    return found is not None and any(
        code is not None and code.benchmark is not None
        for code in (registry.implementations.get((found.name, form)) for form in forms)
    )


class RateBook:
    """The rates of this device, stored in a file by hardware fingerprint. An unreadable file counts as empty.

    Args:
        folder: folder of the file.
        fingerprint: fingerprint of the present hardware.
        registry: the installed controllers.
    """

    def __init__(self, folder: Path, fingerprint: str, registry: Registry) -> None:
        self._file = folder / FILE
        self._fingerprint = fingerprint
        self._registry = registry
        self.versions = controller_versions(registry)
        found = _read(self._file).get(fingerprint, [])
        self.rates = {rate.activity: rate for rate in found if self._is_current(rate)}

    def version_of(self, activity: str) -> str:
        """Version of the controller of an activity; empty if there is none."""
        found = self._registry.offer.activities.get(activity)
        return self.versions.get(found.controller, "") if found is not None else ""

    def needed(self, activities: Iterable[str], capabilities: Mapping[str, object]) -> list[str]:
        """The activities to measure, see `rates_needed`."""
        return rates_needed(self._registry, activities, self.rates, self.versions, capabilities)

    def read_again(self) -> None:
        """Add rates that other processes of this device have measured since."""
        for rate in _read(self._file).get(self._fingerprint, []):
            current = self.rates.get(rate.activity)
            if self._is_current(rate) and (current is None or current.measured_at < rate.measured_at):
                self.rates[rate.activity] = rate

    def add(self, rate: Rate) -> None:
        """Store a rate. Rates of other peers on this device stay in the file. Writing the file may fail."""
        self.rates[rate.activity] = rate
        stored = _read(self._file)
        together = {**{one.activity: one for one in stored.pop(self._fingerprint, [])}, **self.rates}
        newest = sorted(together.values(), key=lambda one: one.measured_at)[-RATES_MAX:]
        others = list(stored.items())[-FINGERPRINTS_MAX + 1 :]
        write_cache(self._file, msgspec.json.format(msgspec.json.encode(dict([*others, (self._fingerprint, newest)]))))

    def _is_current(self, rate: Rate) -> bool:
        return rate.version == self.version_of(rate.activity) and _is_rate(rate.activity, rate.per_s)


def _read(file: Path) -> dict[str, list[Rate]]:
    try:
        with file.open("rb") as opened:
            return msgspec.json.decode(opened.read(_FILE_BYTES_MAX), type=dict[str, list[Rate]])
    except OSError, msgspec.MsgspecError, ValueError, RecursionError:
        return {}


# --- gossip ----------------------------------------------------------------------------------------------------


def encode_rates(rates: Iterable[Rate]) -> bytes:
    """The payload of the topic `rates`: activity -> [rate, unit]. If it is too long, the oldest rates are left out."""
    newest = sorted(rates, key=lambda one: one.measured_at)[-RATES_MAX:]
    while len(payload := _payload(newest)) > RECORD_BYTES_MAX:
        newest = newest[max(1, len(newest) // 8) :]
    return payload


def _payload(rates: Sequence[Rate]) -> bytes:
    return msgspec.msgpack.encode({rate.activity: (round(rate.per_s, 6), rate.unit) for rate in rates})


def decode_rates(payload: bytes) -> dict[str, tuple[float, Unit]]:
    """The rates that a peer reports, without impossible values; empty if the payload is invalid. Never raises."""
    try:
        reported = msgspec.msgpack.decode(payload, type=dict[str, tuple[float, Unit]])
    except msgspec.MsgspecError, ValueError, RecursionError:  # ValueError: a text that is not UTF-8
        return {}
    good = {name: entry for name, entry in reported.items() if _is_rate(name, entry[0])}
    return dict(list(good.items())[:RATES_MAX])


def _is_rate(activity: str, per_s: float) -> bool:
    return 0 < per_s < 1e18 and 0 < len(activity) <= _NAME_CHARS_MAX
