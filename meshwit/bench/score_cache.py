"""Keeps scores between starts: a JSON file with the last measurements of each hardware fingerprint.

If the file cannot be read, for any reason, everything is measured again. If it cannot be written, the next start
measures again.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from meshwit.bench.fingerprint import hardware
from meshwit.bench.probes import OnProbe, measure
from meshwit.bench.scores import DISTURBED, Measured, Scores, best_of, is_plausible, scores_of
from meshwit.files.atomic_write import write_cache
from meshwit.system import SYSTEM

FILE: Final = "scores.json"
HISTORY_MAX: Final = 3
"""Measurements kept per fingerprint.

With more, a device that became slower passes as fast for weeks; with fewer, one measurement under load makes it slow
until the next.
"""
FINGERPRINTS_MAX: Final = 8
"""A device has several: containers with their own quotas, several operating systems, versions of Python."""
REFRESH_AFTER_S: Final = 7 * 24 * 3600.0
REFRESH_DISTURBED_AFTER_S: Final = 3600.0
"""Scores that were measured while other programs ran expire this soon. If lower, a busy device is measured all day."""
_FILE_BYTES_MAX: Final = 1 << 20

History = dict[str, list[Measured]]


def default_folder() -> Path:
    """The folder of this user's measurements, shared by all peers on the device."""
    return SYSTEM.cache_folder() / "bench"


def scores(
    folder: Path,
    refresh: bool = False,
    on_probe: OnProbe | None = None,
    *,
    fingerprint: str = "",
    probe: Callable[[Path, OnProbe | None], Measured] = measure,
) -> Scores:
    """The scores of this device: from the cache, or measured now and stored. Blocks while it measures.

    Args:
        folder: the folder of the cache, whose disk is measured.
        refresh: measures in any case. The higher values of the last three measurements count, see `best_of`.
        on_probe: called with the progress.
        fingerprint: of the hardware, if known already.
        probe: measures the device.
    """
    fingerprint = fingerprint or hardware().fingerprint
    history = _read(folder / FILE)
    measurements = history.get(fingerprint, [])
    if refresh or not measurements:
        measurements = [*measurements, probe(folder, on_probe)][-HISTORY_MAX:]
        _write(folder / FILE, {**history, fingerprint: measurements})
    return scores_of(best_of(measurements), fingerprint)


def cached_scores(folder: Path, fingerprint: str) -> Scores | None:
    """The stored scores of that hardware; None if it was never measured. Reads one small file."""
    measurements = _read(folder / FILE).get(fingerprint)
    return scores_of(best_of(measurements), fingerprint) if measurements else None


def refresh_due(current: Scores | None, fingerprint: str, idle: bool, now: float) -> bool:
    """True if it is time to measure again in the background: old scores or other hardware, and an idle device.

    Args:
        current: the current scores.
        fingerprint: of the hardware as it is now.
        idle: true if the device has nothing to do, see `load.is_idle`; results measured under load are low.
        now: seconds since 1970. Scores from the future, after a clock was set back, count as old.
    """
    if not idle:
        return False
    if current is None or current.fingerprint != fingerprint:
        return True
    keeps_s = REFRESH_DISTURBED_AFTER_S if current.others > DISTURBED else REFRESH_AFTER_S
    return not 0 <= now - current.measured_at < keeps_s


def _read(file: Path) -> History:
    try:
        with file.open("rb") as opened:
            stored = msgspec.json.decode(opened.read(_FILE_BYTES_MAX), type=History)
    except OSError, msgspec.MsgspecError, ValueError, RecursionError:
        return {}
    plausible = {
        key: [one for one in measurements if is_plausible(one)][-HISTORY_MAX:] for key, measurements in stored.items()
    }
    return {key: measurements for key, measurements in plausible.items() if measurements}


def _write(file: Path, history: History) -> None:
    newest = sorted(history, key=lambda key: history[key][-1].measured_at)[-FINGERPRINTS_MAX:]
    write_cache(file, msgspec.json.format(msgspec.json.encode({key: history[key] for key in newest})))
