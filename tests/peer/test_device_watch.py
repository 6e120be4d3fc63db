"""What a running peer notices of its device: controllers that were replaced since it started."""

import shutil
from pathlib import Path

import pytest

from meshwit.peer.mesh.local_record import OwnMember
from meshwit.peer.mesh.peer_records import MemberProfile
from meshwit.peer.monitors.device_watch import refresh_packages
from meshwit.peer.monitors.install_watch import InstallWatch
from meshwit.peer.protocol.package_versions import describe_mismatch
from meshwit.plugins.packages import installed_packages

WEATHER = "meshwit_weather:Weather"
IMAGES = "meshwit.plugins.image.controller:Images"


def install(site: Path, version: str) -> None:
    for earlier in site.iterdir():
        shutil.rmtree(earlier)
    about = site / f"meshwit_weather-{version}.dist-info"
    about.mkdir()
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: meshwit-weather\nVersion: {version}\n")
    (about / "entry_points.txt").write_text(f"[meshwit.controllers]\nweather = {WEATHER}\n")


def test_replaced_controller_is_advertised_as_incompatible(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    install(tmp_path, "1.2")
    packages = installed_packages()
    own = OwnMember(MemberProfile("ash", b"", controllers={WEATHER: "1.2", IMAGES: "0.1.0"}))
    assert not refresh_packages(own, packages)

    install(tmp_path, "1.4")
    assert refresh_packages(own, packages)
    assert own.profile.controllers == {WEATHER: "replaced by 1.4: restart the peer", IMAGES: "0.1.0"}
    for wanted in ("1.2", "1.4"):
        assert describe_mismatch({"w": own.profile.controllers[WEATHER]}, {"w": wanted})
    assert not refresh_packages(own, packages)

    install(tmp_path, "1.2")
    assert refresh_packages(own, packages)
    assert own.profile.controllers[WEATHER] == "1.2"


def test_install_is_detected_after_completion(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    install(tmp_path, "1.2")
    watch = InstallWatch(installed_packages())
    assert [watch.look(), watch.look(), watch.look()] == ["", "", ""]

    install(tmp_path, "1.4")
    assert [watch.look(), watch.look(), watch.look()] == ["", "meshwit-weather 1.4", "meshwit-weather 1.4"]

    install(tmp_path, "1.2")
    assert [watch.look(), watch.look()] == ["", ""]
    shutil.rmtree(tmp_path / "meshwit_weather-1.2.dist-info")
    assert [watch.look(), watch.look()] == ["", "meshwit-weather was removed"]
