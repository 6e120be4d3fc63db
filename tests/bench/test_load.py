"""The load of a device, and the conditions under which it may work."""

import os
from types import SimpleNamespace

import psutil
import pytest

from meshwit.bench import load as module
from meshwit.bench.load import DeviceLoad, LoadMeter, busy_share, highest_temperature, is_idle, probe_load
from meshwit.peer.policy.work_permission import IDLE_AFTER_S, may_work
from meshwit.system import SYSTEM
from meshwit.system.linux import graphical_session, last_read_s
from tests.portability import needs_posix

pytestmark = pytest.mark.also_in("lowest")

AT_REST = DeviceLoad(busy_cores=0.1, cores=8, memory_available=2**33, plugged_in=True)


def at_rest(**changes):
    return DeviceLoad(**{name: getattr(AT_REST, name) for name in DeviceLoad.__struct_fields__} | changes)


def test_reads_local_load():
    first, second = probe_load(), probe_load()
    for load in (first, second):
        assert 0 <= load.busy_cores <= load.cores
        assert 0 < load.memory_available <= psutil.virtual_memory().total
        assert load.battery is None or 0 <= load.battery <= 1
        assert load.idle_s is None or load.idle_s >= 0


def test_busy_cores_since_last_sample(monkeypatch):
    looks = iter([(10.0, 100.0), (16.0, 108.0), (99.0, 200.0)])
    clock = iter([0.0, 1.0, 1.1])
    monkeypatch.setattr(module, "cpu_seconds", lambda: next(looks))
    monkeypatch.setattr(module, "usable_cores", lambda: 4)
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    meter = LoadMeter()
    assert meter.probe().busy_cores == 0
    assert meter.probe().busy_cores == pytest.approx(0.75 * 4)
    assert meter.probe().busy_cores == pytest.approx(0.75 * 4)  # too soon for a new value


def test_busy_fraction():
    assert busy_share((0.0, 0.0), (3.0, 4.0)) == 0.75
    assert busy_share((5.0, 8.0), (5.0, 8.0)) == 0.0
    assert busy_share((5.0, 8.0), (4.0, 9.0)) == 0.0  # a kernel's idle counters can decrease
    assert busy_share((0.0, 0.0), (5.0, 4.0)) == 1.0


def test_hottest_cpu_sensor():
    assert highest_temperature({"nvme": [70.0], "coretemp": [50.0, 61.0], "acpitz": [99.0]}) == 61.0
    assert highest_temperature({"acpitz": [-273.0, 40.0, 6553.5]}) == 40.0
    assert highest_temperature({"nvme": [70.0]}) is None
    assert highest_temperature({}) is None


def test_idle_threshold_for_measuring():
    assert is_idle(at_rest(busy_cores=0.7))
    assert not is_idle(at_rest(busy_cores=1.0))
    assert is_idle(at_rest(busy_cores=0.2, cores=1))


@pytest.mark.parametrize(
    ("when", "changes", "reason"),
    [
        ("always", {"plugged_in": False, "idle_s": 0.0}, ""),
        ("plugged-in", {}, ""),
        ("plugged-in", {"plugged_in": False, "battery": 0.83}, "it runs on battery (83%)"),
        ("plugged-in", {"plugged_in": False}, "it runs on battery"),
        ("plugged-in", {"plugged_in": None}, "does not report whether the device is plugged in"),
        ("idle", {"idle_s": IDLE_AFTER_S}, ""),
        ("idle", {"idle_s": 12.0}, "it is in use"),
        ("idle", {}, "does not report when the device was last used"),
    ],
)
def test_work_permission(when, changes, reason):
    said = may_work(when, at_rest(**changes))
    assert reason in said
    assert bool(reason) == bool(said)


def test_idle_time_never_raises():
    idle_s = SYSTEM.input_idle_s()
    assert idle_s is None or idle_s >= 0


@needs_posix("device files for terminals")
def test_terminal_idle_time_uses_last_read(tmp_path):
    """Output of a program, such as a live table, does not count as input."""
    for name, read_at, written_at in (("0", 1000.0, 1900.0), ("1", 1500.0, 1999.0)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (read_at, written_at))
    paths = [tmp_path / "0", tmp_path / "1", tmp_path / "vanished"]
    assert last_read_s(paths, 2000.0) == 500.0
    assert last_read_s(paths, 1400.0) == 0.0
    assert last_read_s([], 2000.0) is None


@pytest.mark.parametrize(
    ("session", "graphical"),
    [
        ("CLASS=user\nTYPE=wayland\nACTIVE=1\n", True),
        ("CLASS=user\nTYPE=x11\nACTIVE=0\n", False),
        ("CLASS=greeter\nTYPE=wayland\nACTIVE=1\n", False),
        ("CLASS=user\nTYPE=tty\nACTIVE=1\n", False),
    ],
)
def test_detects_active_graphical_session(tmp_path, session, graphical):
    (tmp_path / "2").write_text(session)
    assert graphical_session(tmp_path) is graphical
    assert not graphical_session(tmp_path / "none")


def test_only_active_sessions_of_other_users_count(tmp_path):
    (tmp_path / "2").write_text("UID=1000\nACTIVE=1\nCLASS=user\nTYPE=wayland\n")
    (tmp_path / "3").write_text("UID=1001\nACTIVE=0\nCLASS=user\nTYPE=x11\n")
    assert not graphical_session(tmp_path, except_user=1000)
    assert graphical_session(tmp_path, except_user=1001)
    owner = (tmp_path / "2").stat().st_uid
    assert last_read_s([tmp_path / "2"], 0.0, except_user=owner) is None
    assert last_read_s([tmp_path / "2"], 0.0, except_user=owner + 1) == 0.0
