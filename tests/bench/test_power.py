"""The battery of the device, and whether it is plugged in."""

from types import SimpleNamespace

import psutil
import pytest

from meshwit.system.linux import read_power
from meshwit.system.windows import Windows

MOUSE = {"type": "Battery", "scope": "Device", "status": "Discharging", "capacity": "12"}
BATTERY = {"type": "Battery", "present": "1", "status": "Discharging", "capacity": "80"}


@pytest.mark.parametrize(
    ("supplies", "power"),
    [
        ({}, (None, True)),
        ({"hidpp_battery_0": MOUSE}, (None, True)),
        ({"BAT0": BATTERY, "ACAD": {"type": "Mains", "online": "0"}}, (0.8, False)),
        ({"BAT0": BATTERY, "ADP1": {"type": "Mains", "online": "1"}}, (0.8, True)),
        ({"BAT0": BATTERY | {"status": "Full"}, "AC": {"type": "Mains", "online": "0"}}, (0.8, False)),
        (
            {"BAT0": BATTERY, "AC": {"type": "Mains", "online": "0"}, "ucsi": {"type": "USB", "online": "1"}},
            (0.8, True),
        ),
        ({"BAT0": BATTERY, "BAT1": BATTERY | {"status": "Unknown", "capacity": "40"}}, (0.6, False)),
        ({"BAT0": BATTERY | {"present": "0"}, "AC": {"type": "Mains", "online": "1"}}, (None, True)),
        ({"ups": {"type": "UPS", "status": "Full", "capacity": "100"}, "hidpp_battery_0": MOUSE}, (1.0, True)),
        ({"ups": {"type": "UPS", "status": "Discharging", "capacity": "95"}}, (0.95, False)),
        ({"BAT0": BATTERY | {"status": "Unknown"}}, (0.8, None)),
        ({"BAT0": {"type": "Battery"}}, (None, None)),
    ],
)
def test_power_from_sysfs(tmp_path, supplies, power):
    for name, fields in supplies.items():
        (tmp_path / name).mkdir()
        for field, text in fields.items():
            (tmp_path / name / field).write_text(text + "\n")
    assert read_power(tmp_path) == pytest.approx(power)


def test_missing_sysfs_files(tmp_path):
    assert read_power(tmp_path / "nothing") == (None, True)


def test_power_by_psutil(monkeypatch):
    def broken():
        raise FileNotFoundError("no sensors")

    monkeypatch.setattr(psutil, "sensors_battery", broken, raising=False)
    assert Windows().power() == (None, None)
    monkeypatch.setattr(psutil, "sensors_battery", lambda: SimpleNamespace(percent=83, power_plugged=False))
    assert Windows().power() == (0.83, False)
    monkeypatch.setattr(psutil, "sensors_battery", lambda: None)
    assert Windows().power() == (None, True)
